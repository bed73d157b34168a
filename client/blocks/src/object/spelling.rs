//! Pure: how the folder in a bucket's URL is spelled in the keys of a volume.
//!
//! With a plain URL, spaces, umlauts and the like are percent-encoded in the keys, most of them twice. That must stay
//! so, or existing volumes would not find their objects. With `utf8+` before the URL, the keys have the folder
//! literally. Clients before 0.6 refuse such a URL, so they never write into the wrong folder.

use object_store::path::Path;
use percent_encoding::percent_decode_str;

/// Before the scheme of a URL whose folder is literal.
pub const MARK: &str = "utf8+";

pub fn is_marked(url: &str) -> bool {
    url.starts_with(MARK)
}

pub fn unmarked(url: &str) -> &str {
    url.strip_prefix(MARK).unwrap_or(url)
}

/// A URL without its SAS token. Requests never use the query of a bucket's URL.
pub fn unsigned(url: &str) -> &str {
    let is_token = |query: &str| query.split('&').any(|pair| pair.starts_with("sig="));
    url.split_once('?').filter(|(_, query)| is_token(query)).map_or(url, |(place, _)| place)
}

/// The folder that the path of a URL names. None: no key can have it, as with a control character.
pub(super) fn literal(path: &str) -> Option<Path> {
    let decoded = percent_decode_str(path).decode_utf8().ok()?;
    Path::parse(&decoded).ok().filter(|folder| folder.as_ref() == decoded)
}

/// The start of all keys below `prefix`. `path`: the part of `url` behind the bucket.
pub(super) fn key_prefix(url: &str, path: &str, prefix: &str) -> Path {
    let folder = literal(path).filter(|_| is_marked(url)).unwrap_or_else(|| Path::from(path));
    folder.parts().chain(Path::from(prefix).parts()).collect()
}

/// What the keys in a folder begin with.
pub(super) fn with_slash(folder: &Path) -> String {
    if folder.is_root() { String::new() } else { format!("{folder}/") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_marked_url_has_its_folder_literally() {
        for (path, encoded, literal) in [
            ("", "v/x", "v/x"),
            ("a/B%C3%BCro%20daten", "a/B%25C3%25BCro%2520daten/v/x", "a/Büro daten/v/x"),
            ("~me/100%", "%7Eme/100%25/v/x", "~me/100%/v/x"),
            ("%0A", "%250A/v/x", "%250A/v/x"),
            ("%ff", "%25ff/v/x", "%25ff/v/x"),
            ("a%2F..", "a%252F../v/x", "a%252F../v/x"),
        ] {
            assert_eq!(key_prefix("s3://b", path, "v//x/").as_ref(), encoded);
            assert_eq!(key_prefix("utf8+s3://b", path, "v//x/").as_ref(), literal);
        }
    }
}

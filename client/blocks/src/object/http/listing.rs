//! Pure: reads a page of a listing of S3, Google, Azure or WebDAV. Keys stay exactly as the store has them.

use super::xml::entity;
use bytes::Bytes;
use holdfast_proto::pb;
use percent_encoding::{CONTROLS, percent_decode_str, percent_encode};
use quick_xml::events::{BytesStart, Event};
use std::borrow::Cow;
use std::time::UNIX_EPOCH;

/// Storage classes and tiers whose objects cannot be read.
pub(crate) const ARCHIVES: [&str; 3] = ["GLACIER", "DEEP_ARCHIVE", "Archive"];
/// The obstacle of such an object.
pub const ARCHIVED: &str = "it is archived: restore it in the store, or give it a storage class that can be read";

/// An object of a source.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Entry {
    /// That of a directory or folder marker ends with a slash.
    pub key: Bytes,
    pub size: u64,
    /// Empty if the listing names none.
    pub version: String,
    pub modified: pb::TimeSpec,
    /// Why no file can show it.
    pub obstacle: Option<&'static str>,
}

#[derive(Debug, Default, PartialEq)]
pub struct Page {
    pub entries: Vec<Entry>,
    /// The token of the next page.
    pub next: Option<String>,
}

/// The value of a header, with the bytes percent-encoded that crate object_store would refuse.
pub(crate) fn in_ascii(value: &[u8]) -> String {
    percent_encode(value, CONTROLS).to_string()
}

/// An ETag without its quotes. Listings and headers differ in those.
pub fn bare_etag(etag: &str) -> &str {
    let etag = etag.trim();
    etag.strip_prefix("W/").unwrap_or(etag).trim_matches('"')
}

/// What is known at some place of the page.
#[derive(Default)]
struct Parser {
    page: Page,
    depth: usize,
    /// The entry whose element is open, and the depth of that.
    entry: Option<(Entry, usize)>,
    has_size: bool,
    is_dir: bool,
    /// The text since the last tag.
    text: String,
    /// Azure has percent-encoded this text.
    is_encoded: bool,
    is_truncated: bool,
    is_webdav: bool,
    /// WebDAV says that this entry does not exist.
    is_missing: bool,
}

/// # Errors
/// It is no listing, or not a whole one.
pub fn parse(xml: &[u8]) -> Result<Page, String> {
    let (text, has_wrong_letters) = decode(xml);
    let (mut reader, mut parser) = (quick_xml::Reader::from_str(&text), Parser::default());
    reader.config_mut().expand_empty_elements = true;
    let wrong = |error: &dyn std::fmt::Display| error.to_string().escape_debug().collect::<String>();
    loop {
        match reader.read_event().map_err(|error| wrong(&error))? {
            Event::Start(tag) => parser.open(&tag)?,
            Event::End(_) if parser.depth <= 1 => break,
            Event::End(tag) => parser.close(tag.local_name().as_ref())?,
            Event::Text(text) => parser.text.push_str(&text),
            Event::CData(text) => parser.text.push_str(&text),
            Event::GeneralRef(name) => parser.text.push(entity(&name).ok_or("it has an unknown entity")?),
            Event::Eof => return Err("it ends too early".to_owned()),
            _ => {}
        }
    }
    // WebDAV's names are percent-encoded, so there a wrong letter is in a property that we do not need.
    if has_wrong_letters && !parser.is_webdav {
        return Err("it is not valid UTF-8".to_owned());
    }
    match parser.is_truncated && parser.page.next.is_none() {
        true => Err("it is truncated, and names no next page: does the store know ListObjectsV2?".to_owned()),
        false => Ok(parser.page),
    }
}

/// Whether a reply is plain text, a web page or an error document, as a proxy sends them in an outage.
pub(crate) fn is_error_page(xml: &[u8]) -> bool {
    let (text, _) = decode(xml);
    let mut reader = quick_xml::Reader::from_str(&text);
    loop {
        match reader.read_event() {
            Ok(Event::Start(root) | Event::Empty(root)) => {
                let name = root.local_name().into_inner();
                return !(name.starts_with("List") || name == "EnumerationResults" || name == "multistatus");
            }
            Ok(Event::Eof) | Err(_) => return true,
            Ok(_) => {}
        }
    }
}

/// The text, and whether bytes in it had to be replaced. RFC 4918 allows UTF-16, which begins with a byte order mark.
fn decode(xml: &[u8]) -> (Cow<'_, str>, bool) {
    let (text, _, has_wrong_letters) = encoding_rs::UTF_8.decode(xml);
    (text, has_wrong_letters)
}

impl Parser {
    fn open(&mut self, tag: &BytesStart<'_>) -> Result<(), &'static str> {
        self.depth += 1;
        self.text.clear();
        self.is_encoded = matches!(tag.try_get_attribute("Encoded"), Ok(Some(flag)) if flag.value == "true");
        match (tag.local_name().as_ref(), self.depth) {
            ("ListBucketResult" | "EnumerationResults", 1) => {}
            ("multistatus", 1) => self.is_webdav = true,
            (_, 1) => return Err("it is no listing of objects"),
            ("Contents" | "response", 2) | ("Blob", 3) => {
                (self.entry, self.has_size, self.is_dir) = (Some((Entry::default(), self.depth)), false, false);
                self.is_missing = false;
            }
            _ => {}
        }
        Ok(())
    }

    fn close(&mut self, name: &str) -> Result<(), &'static str> {
        let text = std::mem::take(&mut self.text);
        match (self.entry.take(), name) {
            (Some((entry, depth)), _) if depth == self.depth => self.finish(entry)?,
            (Some((mut entry, depth)), _) => {
                self.field(&mut entry, name, self.depth - depth, text);
                self.entry = Some((entry, depth));
            }
            (None, "NextContinuationToken" | "NextMarker") => self.page.next = Some(text).filter(|t| !t.is_empty()),
            (None, "IsTruncated") => self.is_truncated = text.trim() == "true",
            _ => {}
        }
        self.depth -= 1;
        Ok(())
    }

    /// Takes an element that is `level` below that of its entry.
    fn field(&mut self, entry: &mut Entry, name: &str, level: usize, text: String) {
        let value = text.trim();
        match (name, level) {
            ("status", 1) => self.is_missing = matches!(value.split(' ').nth(1), Some("404" | "410")),
            // Users can give an entry properties with the names that other stores use, and with elements in them.
            _ if self.is_webdav && !is_of_webdav(name, level) => {}
            ("Name", 1) if self.is_encoded => entry.key = percent_decode_str(&text).collect(),
            ("Key" | "Name", 1) => entry.key = text.into(),
            ("href", 1) => entry.key = percent_decode_str(path_in(value)).collect(),
            ("collection", _) => self.is_dir = true,
            // WebDAV also lists the properties that an entry lacks.
            _ if value.is_empty() => {}
            ("ResourceType", _) => self.is_dir = value == "directory",
            ("Size" | "Content-Length" | "getcontentlength", _) => {
                (entry.size, self.has_size) = value.parse().map_or((0, false), |size| (size, true));
            }
            ("ETag" | "Etag" | "getetag", _) => entry.version = in_ascii(bare_etag(value).as_bytes()),
            ("LastModified" | "Last-Modified" | "getlastmodified", _) => entry.modified = time(value),
            ("StorageClass" | "AccessTier", _) if ARCHIVES.contains(&value) => {
                entry.obstacle = Some(ARCHIVED);
            }
            _ => {}
        }
    }

    fn finish(&mut self, mut entry: Entry) -> Result<(), &'static str> {
        if entry.key.is_empty() {
            return Err("an entry has no key");
        }
        if self.is_missing {
            return Ok(());
        }
        if self.is_dir {
            let key = [entry.key.strip_suffix(b"/").unwrap_or(&entry.key), b"/"].concat().into();
            entry = Entry { key, ..Entry::default() };
        } else if !self.has_size {
            entry.obstacle = Some("the store does not say its size");
        }
        self.page.entries.push(entry);
        Ok(())
    }
}

/// Whether an element, so many levels below a `response`, is one that RFC 4918 defines.
fn is_of_webdav(name: &str, level: usize) -> bool {
    matches!((name, level), ("href", 1) | ("collection", ..=4)) || (name.starts_with("get") && level <= 3)
}

/// WebDAV names an entry by a path or by a whole URL.
fn path_in(href: &str) -> &str {
    match href.split_once("://").filter(|_| !href.starts_with('/')) {
        Some((_, rest)) => rest.find('/').map_or("/", |slash| &rest[slash..]),
        None => href,
    }
}

/// Whole seconds, as the headers of an object have them. 1970 if it is no time.
fn time(text: &str) -> pb::TimeSpec {
    let of_http = || Some(httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs() as i64);
    let sec = text.parse().ok().map(jiff::Timestamp::as_second).or_else(of_http);
    pb::TimeSpec { sec: sec.unwrap_or(0), nsec: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(xml: &str) -> Vec<(String, u64, String, i64, bool)> {
        let row = |entry: Entry| {
            let key = String::from_utf8_lossy(&entry.key).into_owned();
            (key, entry.size, entry.version, entry.modified.sec, entry.obstacle.is_some())
        };
        parse(xml.as_bytes()).expect("a listing").entries.into_iter().map(row).collect()
    }

    #[test]
    fn keys_of_s3_keep_spaces_slashes_and_control_characters() {
        let xml = "<ListBucketResult><Name>bucket</Name><Contents><Key> a//b&amp;&#x0; </Key><Size>5</Size>\
            <ETag>&quot;e-2&quot;</ETag><LastModified>1970-01-01T00:01:00.500Z</LastModified></Contents>\
            <Contents><Key>cold</Key><Size>1</Size><StorageClass>DEEP_ARCHIVE</StorageClass></Contents>\
            <Contents><Key>warm</Key><Size>1</Size><StorageClass>GLACIER_IR</StorageClass></Contents>\
            </ListBucketResult>";
        let plain = |key: &str, is_archived| (key.to_owned(), 1, String::new(), 0, is_archived);
        let first = (" a//b&\0 ".to_owned(), 5, "e-2".to_owned(), 60, false);
        assert_eq!(entries(xml), [first, plain("cold", true), plain("warm", false)]);
    }

    #[test]
    fn directories_of_azure_and_webdav_end_with_a_slash() {
        let azure = "<EnumerationResults><Blobs><Blob><Name Encoded=\"true\">a%20b</Name><Properties>\
            <ResourceType>directory</ResourceType></Properties></Blob></Blobs><NextMarker/></EnumerationResults>";
        let dav = "<D:multistatus><D:response><D:href>http://host/a%20b</D:href><D:propstat><D:prop><D:resourcetype>\
            <D:collection/></D:resourcetype><D:getcontentlength/></D:prop></D:propstat></D:response></D:multistatus>";
        assert_eq!([&*entries(azure)[0].0, &*entries(dav)[0].0], ["a b/", "/a b/"]);
    }

    #[test]
    fn webdav_may_have_foreign_properties_missing_entries_and_utf_16() {
        let xml = "<multistatus><response><href>/gone</href><status>HTTP/1.1 404 Not Found</status></response>\
            <response><href>/f</href><propstat><prop><getcontentlength>3</getcontentlength><getetag>e</getetag>\
            <Size>9</Size><ETag>x</ETag><own><deep><collection/></deep></own><displayname>?</displayname></prop>\
            </propstat></response></multistatus>";
        assert_eq!(entries(xml), [("/f".to_owned(), 3, "e".to_owned(), 0, false)]);
        let wide: Vec<u8> = format!("\u{feff}{xml}").encode_utf16().flat_map(u16::to_be_bytes).collect();
        let latin: Vec<u8> = xml.bytes().map(|byte| if byte == b'?' { 0xe9 } else { byte }).collect();
        assert_eq!([parse(&wide), parse(&latin)], [parse(xml.as_bytes()), parse(xml.as_bytes())]);
    }

    #[test]
    fn a_page_that_may_lack_objects_is_refused() {
        let cut = "<ListBucketResult><Contents><Key>a</Key><Size>1</Size></Contents>";
        let truncated = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
        for xml in ["", "<html></html>", "<Error><Code>InternalError</Code></Error>", cut, truncated] {
            assert!(parse(xml.as_bytes()).is_err(), "{xml}");
        }
    }
}

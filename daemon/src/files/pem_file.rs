//! Reads certificates and private keys, as `text_file` reads any file. The result has only whole blocks of PEM, in the
//! form that every library takes.

use crate::files::text_file::{self, Mistake};
use std::io;
use std::path::Path;

const DASHES: &str = "-----";
const NO_END: &str = "this block has no line -----END: copy all of it";
const ENCRYPTED: &str = "the key needs a passphrase: remove that with `openssl pkey -in FILE`";

/// What a file must contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    Certificate,
    Key,
}

/// # Errors
/// The file cannot be read, or does not have what is wanted. The caller names the file.
pub fn read(path: &Path, wanted: Wanted) -> io::Result<String> {
    let text = match wanted {
        Wanted::Certificate => text_file::read(path)?,
        Wanted::Key => crate::files::key_file::read(path).or_else(|error| {
            // A certificate in place of the key is open to all, but that is not the mistake.
            if error.kind() == io::ErrorKind::PermissionDenied {
                blocks(&text_file::read_from_disk(path)?, wanted)?;
            }
            Err(error)
        })?,
    };
    Ok(blocks(&text, wanted)?)
}

/// The blocks in a text, without indentation and without the text between them.
///
/// # Errors
/// A block is damaged, or none is of the wanted kind.
pub fn blocks(text: &str, wanted: Wanted) -> Result<String, Mistake> {
    let (ending, missing) = match wanted {
        Wanted::Certificate => ("CERTIFICATE", "there is no certificate: the file needs -----BEGIN CERTIFICATE-----"),
        Wanted::Key => ("PRIVATE KEY", "there is no private key: the file needs -----BEGIN PRIVATE KEY-----"),
    };
    let (mut all, mut open, mut has_wanted) = (String::new(), None, false);
    // Joined files may lack a line break between two blocks, so each line is taken apart at its dashes.
    let lines = (1..).zip(text.lines()).filter(|(_, line)| !line.trim_start().starts_with('#'));
    let parts = lines.flat_map(|(line, text)| text.split(DASHES).map(move |part| (line, part.trim(), text)));
    for (line, part, whole) in parts.filter(|(_, part, _)| !part.is_empty()) {
        let label = |word: &str| part.strip_prefix(word).filter(|_| whole.contains(DASHES));
        match (open, label("BEGIN "), label("END ")) {
            (None, Some("ENCRYPTED PRIVATE KEY"), _) if wanted == Wanted::Key => {
                return Err(Mistake { line, why: ENCRYPTED });
            }
            (None, Some(label), _) => {
                open = Some((line, label));
                all.extend([DASHES, part, DASHES, "\n"]);
            }
            (None, ..) => {}
            (Some((_, label)), _, Some(end)) if label == end => {
                (open, has_wanted) = (None, has_wanted || label.ends_with(ending));
                all.extend([DASHES, part, DASHES, "\n"]);
            }
            (Some((line, _)), Some(_), _) | (Some((line, _)), _, Some(_)) => return Err(Mistake { line, why: NO_END }),
            (Some(_), ..) if part.starts_with("Proc-Type:") => return Err(Mistake { line, why: ENCRYPTED }),
            (Some(_), ..) if part.split_whitespace().all(is_base64) => {
                all.extend(part.split_whitespace().flat_map(|word| [word, "\n"]));
            }
            (Some(_), ..) => return Err(Mistake { line, why: "it is not base64: copy the block again" }),
        }
    }
    match open {
        Some((line, _)) => Err(Mistake { line, why: NO_END }),
        None if has_wanted => Ok(all),
        None => Err(Mistake { line: 1, why: missing }),
    }
}

fn is_base64(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
}

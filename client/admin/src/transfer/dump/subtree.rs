//! Selects the lines of a dump that belong to one directory. They make a dump of their own, with the directory as its
//! root. The directories are sorted on the disk. Memory grows by up to three bits for each inode number.

use crate::transfer::bits::Bits;
use crate::transfer::path_search::PathSearch;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::ROOT_INO;
use holdfast_proto::account::Account;
use serde::Deserialize;
use serde_json::Value;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom, Write};

const READING: &str = "cannot read the dump again";

/// The fields of a line that say where it belongs.
#[derive(Deserialize)]
struct LineKeys {
    ino: Option<u64>,
    kind: Option<String>,
    parent: Option<u64>,
    name: Option<String>,
    quota: Option<u64>,
    #[serde(default)]
    read_only: bool,
}

/// The directory at a path, and all directories from there down.
fn directories(dump: &File, path: &str) -> Result<(u64, Bits), ClientError> {
    let (mut dirs, mut search) = (Bits::default(), PathSearch::new(path.as_bytes()));
    each(dump, |_, keys| {
        match (keys.ino, keys.kind.as_deref(), keys.parent) {
            (Some(ino), Some("directory"), _) => drop(dirs.insert(ino)),
            (Some(ino), None, Some(parent)) if dirs.contains(ino) => {
                search.add(parent, keys.name.unwrap_or_default().as_bytes(), ino)?;
            }
            _ => {}
        }
        Ok(())
    })?;
    let found = search
        .end()?
        .ok_or_else(|| ClientError::Failed(format!("the volume has no directory \"{}\"", path.printable())))?;
    Ok((found.top, found.below))
}

/// Visits each line of the dump, which is compressed.
fn each(dump: &File, mut visit: impl FnMut(&str, LineKeys) -> Result<(), ClientError>) -> Result<(), ClientError> {
    let mut dump = dump;
    dump.seek(SeekFrom::Start(0)).context(READING)?;
    for line in BufReader::new(zstd::Decoder::new(dump).context(READING)?).lines() {
        let line = line.context(READING)?;
        let keys = serde_json::from_str(&line).context(READING)?;
        visit(&line, keys)?;
    }
    Ok(())
}

/// Returns whether quotas that held in the directory are left out.
///
/// # Errors
/// There is no such directory, or the output cannot be written.
pub fn select(dump: &File, path: &str, output: &mut dyn Write) -> Result<bool, ClientError> {
    let ((top, below), mut wanted) = (directories(dump, path)?, Bits::default());
    wanted.insert(top);
    let mut is_in_snapshot = false;
    each(dump, |_, keys| {
        is_in_snapshot |= keys.ino == Some(top) && keys.read_only;
        if let (Some(ino), Some(parent)) = (keys.ino, keys.parent)
            && below.contains(parent)
        {
            wanted.insert(ino);
        }
        Ok(())
    })?;
    let mut drops_quotas = false;
    let mut write = |line: &str, keys: LineKeys| {
        drops_quotas |=
            keys.kind.is_none() && keys.quota.is_some_and(|quota| quota == top || Account::of(quota).is_some());
        let is_wanted = match (keys.ino, keys.parent) {
            (_, Some(parent)) => below.contains(parent),
            (Some(ino), None) => wanted.contains(ino),
            // About the dump itself, or about shared slices.
            (None, None) => true,
        };
        // Nobody could ever change a volume whose root is a snapshot.
        let line = if is_in_snapshot && keys.read_only { &without("read_only", line)? } else { line };
        match is_wanted {
            // The quota above the new root, or of it, has nothing to count in the new dump.
            true if keys.quota.is_some_and(|dir| dir == top || !below.contains(dir)) => match keys.kind {
                Some(_) => writeln!(output, "{}", at_root(&without("quota", line)?, top)?),
                None => Ok(()),
            },
            true if keys.ino == Some(top) || keys.parent == Some(top) => writeln!(output, "{}", at_root(line, top)?),
            true => writeln!(output, "{line}"),
            false => Ok(()),
        }
    };
    each(dump, |line, keys| Ok(write(line, keys).context(super::WRITING)?))?;
    Ok(drops_quotas)
}

fn without(field: &str, line: &str) -> io::Result<String> {
    let mut line: serde_json::Map<String, Value> = serde_json::from_str(line)?;
    line.remove(field);
    Ok(Value::Object(line).to_string())
}

/// The same line for a directory that becomes the root.
fn at_root(line: &str, top: u64) -> io::Result<Value> {
    let mut line: Value = serde_json::from_str(line)?;
    for field in ["ino", "parent"] {
        if line[field] == top {
            line[field] = ROOT_INO.into();
        }
    }
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(path: &str) -> Result<Vec<String>, String> {
        let dump = r#"{"format":1}
{"ino":1,"kind":"directory"}
{"ino":2,"kind":"directory"}
{"ino":3,"kind":"directory","quota":3,"read_only":true}
{"ino":4,"kind":"file","quota":3,"read_only":true}
{"ino":5,"kind":"file"}
{"ino":2,"parent":1,"name":"a"}
{"ino":3,"parent":2,"name":"b"}
{"ino":4,"parent":3,"name":"f"}
{"ino":4,"parent":1,"name":"g"}
{"ino":5,"parent":1,"name":"h"}
{"ino":4,"offset":0}
{"ino":5,"offset":0}
{"ino":3,"quota":3,"capacity":9}
{"end":true}
"#;
        let mut file = tempfile::tempfile().expect("file");
        zstd::stream::copy_encode(dump.as_bytes(), &mut file, 1).expect("writes");
        let mut output = Vec::new();
        select(&file, path, &mut output).map_err(|error| error.to_string())?;
        Ok(String::from_utf8(output).expect("text").lines().map(str::to_owned).collect())
    }

    #[test]
    fn a_directory_becomes_the_root_of_a_dump_of_its_own() {
        let lines = selected("/a/b/").expect("selects");
        let wanted = [
            r#"{"format":1}"#,
            r#"{"ino":1,"kind":"directory"}"#,
            r#"{"ino":4,"kind":"file"}"#,
            r#"{"ino":4,"name":"f","parent":1}"#,
            r#"{"ino":4,"offset":0}"#,
            r#"{"end":true}"#,
        ];
        assert_eq!(lines, wanted);
        assert_eq!(selected("/").expect("selects").len(), 15);
        assert!(selected("/a/x").expect_err("missing").contains("no directory"));
        assert!(selected("/g").is_err(), "a file");
    }
}

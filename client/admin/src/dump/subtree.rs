//! Selects the lines of a dump that belong to one directory. They make a dump of their own, with the directory as its
//! root. Memory grows with the directories of the volume and with the files below the path, by a few bytes each.

use holdfast_common::error::ClientError;
use holdfast_proto::ROOT_INO;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom, Write};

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

/// The directories of a volume.
#[derive(Default)]
struct Directories {
    dirs: HashSet<u64>,
    /// Of directories.
    parents: HashMap<u64, u64>,
    /// Names in directories that are also in the path.
    steps: HashMap<(u64, String), u64>,
}

impl Directories {
    fn find(&self, path: &str) -> Option<u64> {
        let mut names = path.split('/').filter(|name| !name.is_empty());
        names.try_fold(ROOT_INO, |dir, name| self.steps.get(&(dir, name.to_owned())).copied())
    }

    fn is_below(&self, mut dir: u64, top: u64) -> bool {
        // A damaged volume may have a circle.
        for _ in 0..=self.parents.len() {
            match self.parents.get(&dir) {
                _ if dir == top => return true,
                Some(parent) => dir = *parent,
                None => return false,
            }
        }
        false
    }
}

fn failed(error: &dyn std::fmt::Display) -> ClientError {
    ClientError::Failed(format!("cannot read the dump again: {error}"))
}

/// Visits each line of the dump.
fn each(dump: &File, mut visit: impl FnMut(&str, LineKeys) -> io::Result<()>) -> Result<(), ClientError> {
    let mut dump = dump;
    dump.seek(SeekFrom::Start(0)).map_err(|error| failed(&error))?;
    for line in BufReader::new(dump).lines() {
        let line = line.map_err(|error| failed(&error))?;
        let keys = serde_json::from_str(&line).map_err(|error| failed(&error))?;
        visit(&line, keys).map_err(|error| ClientError::Failed(format!("cannot write the dump: {error}")))?;
    }
    Ok(())
}

/// # Errors
/// There is no such directory, or the output cannot be written.
pub fn select(dump: &File, path: &str, output: &mut dyn Write) -> Result<(), ClientError> {
    let mut tree = Directories::default();
    let names: HashSet<&str> = path.split('/').collect();
    each(dump, |_, keys| {
        match (keys.ino, keys.kind.as_deref(), keys.parent) {
            (Some(ino), Some("directory"), _) => drop(tree.dirs.insert(ino)),
            (Some(ino), None, Some(parent)) if tree.dirs.contains(&ino) => {
                tree.parents.insert(ino, parent);
                if let Some(name) = keys.name.filter(|name| names.contains(name.as_str())) {
                    tree.steps.insert((parent, name), ino);
                }
            }
            _ => {}
        }
        Ok(())
    })?;
    let missing = || ClientError::Failed(format!("the volume has no directory \"{path}\""));
    let top = tree.find(path).ok_or_else(missing)?;
    let mut wanted = HashSet::from([top]);
    let mut is_in_snapshot = false;
    each(dump, |_, keys| {
        is_in_snapshot |= keys.ino == Some(top) && keys.read_only;
        if let (Some(ino), Some(parent)) = (keys.ino, keys.parent)
            && tree.is_below(parent, top)
        {
            wanted.insert(ino);
        }
        Ok(())
    })?;
    each(dump, |line, keys| {
        let is_wanted = match (keys.ino, keys.parent) {
            (_, Some(parent)) => tree.is_below(parent, top),
            (Some(ino), None) => wanted.contains(&ino),
            // About the dump itself, or about shared slices.
            (None, None) => true,
        };
        // Nobody could ever change a volume whose root is a snapshot.
        let line = if is_in_snapshot && keys.read_only { &without("read_only", line)? } else { line };
        match is_wanted {
            // The quota above the new root, or of it, has nothing to count in the new dump.
            true if keys.quota.is_some_and(|dir| dir == top || !tree.is_below(dir, top)) => match keys.kind {
                Some(_) => writeln!(output, "{}", at_root(&without("quota", line)?, top)?),
                None => Ok(()),
            },
            true if keys.ino == Some(top) || keys.parent == Some(top) => writeln!(output, "{}", at_root(line, top)?),
            true => writeln!(output, "{line}"),
            false => Ok(()),
        }
    })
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
        file.write_all(dump.as_bytes()).expect("writes");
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

//! A tree that is made only of the lines of `holdfast watch --json`, to be compared with the real one.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

#[derive(Debug, Default)]
struct Node {
    /// 0: no change has named it.
    ino: u64,
    /// None: it is no regular file.
    size: Option<u64>,
    /// It was empty when it came, so the log has all of its entries.
    is_known: bool,
    entries: BTreeMap<String, Node>,
}

#[derive(Debug)]
pub struct Replica {
    root: Node,
    cursors: BTreeSet<String>,
}

impl Replica {
    /// `is_empty`: the volume was, when the log began.
    pub fn new(is_empty: bool) -> Replica {
        Replica { root: Node { is_known: is_empty, ..Node::default() }, cursors: BTreeSet::new() }
    }

    /// The directory of a path, and its last name.
    fn above<'a>(&mut self, path: &'a str) -> (&mut Node, &'a str) {
        let (above, name) = path.rsplit_once('/').expect("a path begins with a slash");
        let dir = above.split('/').skip(1).fold(&mut self.root, |dir, name| {
            assert!(!dir.is_known || dir.entries.contains_key(name), "{path} is in a directory that was never made");
            dir.entries.entry(name.to_owned()).or_default()
        });
        (dir, name)
    }

    fn take(&mut self, path: &str) -> Node {
        let (dir, name) = self.above(path);
        assert!(!dir.is_known || dir.entries.contains_key(name), "{path} was never made");
        dir.entries.remove(name).unwrap_or_default()
    }

    pub fn apply(&mut self, lines: &str) {
        for line in lines.lines() {
            let change: Value = serde_json::from_str(line).expect("JSON");
            let text = |key: &str| change[key].as_str().unwrap_or_default();
            assert!(self.cursors.insert(text("cursor").to_owned()), "it comes twice: {line}");
            let node = match text("change") {
                _ if text("path") == "/" => continue,
                "created" => Node { is_known: change["whole"] == false, ..Node::default() },
                "renamed" => self.take(text("from")),
                _ => self.take(text("path")),
            };
            let (ino, size) = (change["inode"].as_u64().expect("an inode"), change["size"].as_u64());
            assert!([0, ino].contains(&node.ino), "the path led to inode {}: {line}", node.ino);
            if text("change") != "removed" {
                let (dir, name) = self.above(text("path"));
                dir.entries
                    .insert(name.to_owned(), Node { ino, size: size.filter(|_| text("type") == "file"), ..node });
            }
        }
    }

    /// Returns how many paths it has compared.
    pub fn assert_is(&self, mount: &Path) -> usize {
        compare(&self.root, mount)
    }
}

fn compare(node: &Node, path: &Path) -> usize {
    let real = fs::symlink_metadata(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    if node.ino != 0 {
        assert_eq!((node.ino, node.size), (real.ino(), real.is_file().then_some(real.len())), "{}", path.display());
    }
    if node.is_known && real.is_dir() {
        for entry in fs::read_dir(path).expect("lists") {
            let name = entry.expect("lists").file_name().to_string_lossy().into_owned();
            assert!(
                node.entries.contains_key(&name) || name == ".s3",
                "no change has made {name} in {}",
                path.display()
            );
        }
    }
    1 + node.entries.iter().map(|(name, node)| compare(node, &path.join(name))).sum::<usize>()
}

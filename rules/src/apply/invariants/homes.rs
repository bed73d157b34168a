//! Checks that each file knows in which directories it has names (home.rs).

use super::problem::What;
use crate::store::codec::Record;
use crate::store::inode_record::Inode;
use crate::store::records::HomeNames;
use crate::store::{KvRead, StoreError, keys, read};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

type Counted = BTreeMap<u64, u32>;

/// How many names each file has in each directory, counted from the directory entries.
#[derive(Default)]
pub struct Homes {
    /// Files with names in one directory, which are nearly all: file -> (directory, names).
    one: BTreeMap<u64, (u64, u32)>,
    several: BTreeMap<u64, Counted>,
}

impl Homes {
    pub fn note(&mut self, file: u64, dir: u64) {
        if let Some(dirs) = self.several.get_mut(&file) {
            *dirs.entry(dir).or_default() += 1;
            return;
        }
        let one = self.one.entry(file).or_insert((dir, 0));
        if one.0 == dir {
            one.1 += 1;
        } else {
            let first = *one;
            self.one.remove(&file);
            self.several.insert(file, Counted::from([first, (dir, 1)]));
        }
    }

    pub fn check(self, view: &dyn KvRead, volume: u32, inodes: &BTreeMap<u64, Inode>) -> Result<Vec<What>, StoreError> {
        let mut counted: BTreeMap<u64, Counted> = BTreeMap::new();
        let prefix = keys::all_homes(volume);
        read::scan(view, &prefix, &prefix.end(), |key, value| {
            let (file, dir) = keys::parse_home(key)?;
            counted.entry(file).or_default().insert(dir, HomeNames::decode(value)?.0);
            Ok(ControlFlow::Continue(()))
        })?;
        let parent = |file: &u64| inodes.get(file).map(|inode| inode.parent);
        let mut wrong = Vec::new();
        for (file, (dir, names)) in self.one {
            let knows = parent(&file).is_none_or(|parent| parent == dir);
            if counted.remove(&file).is_some() || !knows {
                wrong.push(What::Home { ino: file, names: vec![(dir, names)] });
            }
        }
        for (file, dirs) in self.several {
            let knows = parent(&file).is_none_or(|parent| parent == 0) && counted.remove(&file).as_ref() == Some(&dirs);
            if !knows {
                wrong.push(What::Home { ino: file, names: dirs.into_iter().collect() });
            }
        }
        wrong.extend(counted.into_keys().map(|ino| What::Home { ino, names: Vec::new() }));
        Ok(wrong)
    }
}

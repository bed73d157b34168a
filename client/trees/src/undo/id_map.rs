//! Pure: the ids that a user namespace shows for those of the mount (user_namespaces(7)).

/// One line of /proc/PID/uid_map or gid_map.
struct IdRange {
    inside: u32,
    outside: u32,
    count: u32,
}

/// Without ranges, each id stands for itself.
pub struct IdMap(Vec<IdRange>);

impl IdMap {
    pub fn parse(text: &str) -> IdMap {
        let range = |line: &str| {
            let mut numbers = line.split_whitespace().map(|number| number.parse().ok());
            Some(IdRange { inside: numbers.next()??, outside: numbers.next()??, count: numbers.next()?? })
        };
        IdMap(text.lines().filter_map(range).collect())
    }

    pub fn is_identity(&self) -> bool {
        self.0.is_empty()
    }

    /// None: the namespace does not map it.
    pub fn inside(&self, id: u32) -> Option<u32> {
        if self.is_identity() {
            return Some(id);
        }
        self.0.iter().find_map(|range| {
            let offset = id.checked_sub(range.outside).filter(|offset| *offset < range.count)?;
            range.inside.checked_add(offset)
        })
    }
}

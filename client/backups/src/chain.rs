//! Pure: the objects with the changes of one backup. Each builds on the one before it, so only those before the first
//! missing number lead to a state that has existed.

/// An object whose name ends with `<seconds since 1970>-<number>_<checksum>`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Numbered {
    pub number: u64,
    pub time: i64,
    pub key: String,
}

impl Numbered {
    /// None if the key is not the prefix and such an ending.
    pub fn parse(prefix: &str, key: &str) -> Option<Numbered> {
        let (time, number) = key.strip_prefix(prefix)?.split_once('_')?.0.split_once('-')?;
        Some(Numbered { number: number.parse().ok()?, time: time.parse().ok()?, key: key.to_owned() })
    }
}

/// A missing object in a chain.
#[derive(Clone, Copy, Debug)]
pub struct Gap {
    pub number: u64,
    /// Time of the newest object after the gap, in seconds since 1970.
    pub last_time: i64,
}

/// The objects with the changes of one backup.
#[derive(Clone, Debug, Default)]
pub struct Chain {
    /// The objects before the first gap. They are ordered by number, because a clock may have been set back.
    pub usable: Vec<Numbered>,
    pub gap: Option<Gap>,
    /// A version before 0.10 has written the objects. Each gives one state, and those in between are unknown.
    pub lacks_seconds: bool,
    /// The objects `complete-*`. Each says that the first `number` objects have all changes until its `time`.
    pub marks: Vec<Numbered>,
    /// The cluster has confirmed that the usable objects have all changes until the end of this second.
    pub confirmed_until: Option<i64>,
}

impl Chain {
    pub fn new(mut usable: Vec<Numbered>) -> Chain {
        usable.sort();
        let count = usable.iter().zip(0..).take_while(|(object, number)| object.number == *number).count();
        let last_time = usable.drain(count..).map(|object| object.time).max();
        let gap = last_time.map(|last_time| Gap { number: count as u64, last_time });
        Chain { usable, gap, ..Chain::default() }
    }

    /// Makes a gap of the usable object with this number.
    pub(crate) fn end_before(&mut self, number: usize) {
        let later = self.usable.drain(number..).map(|object| object.time);
        let last_time = later.chain(self.gap.map(|gap| gap.last_time)).max();
        self.gap = last_time.map(|last_time| Gap { number: number as u64, last_time });
    }

    /// The latest mark whose objects are all usable.
    pub fn mark(&self) -> Option<&Numbered> {
        self.marks.iter().filter(|mark| mark.number <= self.usable.len() as u64).max_by_key(|mark| mark.time)
    }

    /// Time of the newest usable changes.
    pub fn until(&self) -> Option<i64> {
        self.usable.iter().map(|object| object.time).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whichever_objects_are_missing_only_those_before_the_first_are_used() {
        for there in 0_u32..1 << 6 {
            // The clock runs backwards.
            let keys = (0..6).rev().filter(|number| there >> number & 1 == 1).map(|n| format!("c-{}-{n:08}_0", 99 - n));
            let chain = Chain::new(keys.filter_map(|key| Numbered::parse("c-", &key)).collect());
            let whole = u64::from(there.trailing_ones());
            assert!(chain.usable.iter().map(|object| object.number).eq(0..whole));
            assert_eq!(chain.gap.map(|gap| gap.number), (there >> whole != 0).then_some(whole));
        }
        assert!(
            ["c-", "c-1_", "c--_", "c-1-2", "d-1-2_0", "c-1-é_0"]
                .iter()
                .all(|key| Numbered::parse("c-", key).is_none())
        );
    }
}

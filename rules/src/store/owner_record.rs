//! OWNER and OWNERS: which sessions may own directories (apply/writeback/owner.rs).
//!
//! ```text
//! OWNER        owner | since log index | two ranges of inode numbers, each with its first and its end (u64 each)
//! ```

use super::StoreError;
use super::codec::{Reader, Record, Writer};
use super::keys::kind;
use holdfast_proto::pb;

/// Numbers of inodes that a session may give.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InoRange {
    pub first: u64,
    /// The first one behind it.
    pub end: u64,
}

impl InoRange {
    pub fn is_empty(&self) -> bool {
        self.first >= self.end
    }
}

/// A session that may own directories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// Directories have it in `Inode.owner`. The upper half is the session. The lower half counts how often everything
    /// was taken from it.
    pub id: u64,
    /// Log index at which it began. The mount gives versions and generations from here on.
    pub since: u64,
    /// In the order in which they are used.
    pub inos: [InoRange; 2],
}

impl Owner {
    pub fn new(session: u64, since: u64) -> Owner {
        Owner { id: session << 32 | 1, since, inos: <_>::default() }
    }

    /// The session of an owner.
    pub fn session_of(id: u64) -> u64 {
        id >> 32
    }

    pub(crate) fn has_ino(&self) -> bool {
        self.inos.iter().any(|range| !range.is_empty())
    }

    /// The number for the next inode. 0 if there is none left.
    pub(crate) fn take_ino(&mut self) -> u64 {
        let Some(now) = self.inos.iter_mut().find(|range| !range.is_empty()) else { return 0 };
        now.first += 1;
        now.first - 1
    }

    /// Puts a range in the place of one that is used up. False: there is none.
    pub fn add(&mut self, range: InoRange) -> bool {
        let Some(place) = self.inos.iter_mut().find(|range| range.is_empty()) else { return false };
        *place = range;
        self.inos.sort_unstable_by_key(|range| range.first);
        true
    }

    /// Adds numbers that the cluster has reserved, unless they are known.
    pub fn learn(&mut self, reserved: &[pb::InoRange]) {
        for range in reserved {
            let known = self.inos[0].end.max(self.inos[1].end);
            if range.end > known {
                self.add(InoRange { first: range.first, end: range.end });
            }
        }
    }

    pub fn reserved(&self) -> Vec<pb::InoRange> {
        self.inos.iter().map(|range| pb::InoRange { first: range.first, end: range.end }).collect()
    }
}

impl Record for Owner {
    const KIND: u8 = kind::OWNER;
    const SIZE_HINT: usize = 48;
    fn write(&self, out: &mut Writer) {
        out.u64(self.id);
        out.u64(self.since);
        for range in self.inos {
            out.u64(range.first);
            out.u64(range.end);
        }
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        let (id, since) = (input.u64()?, input.u64()?);
        let mut range = || Ok(InoRange { first: input.u64()?, end: input.u64()? });
        Ok(Owner { id, since, inos: [range()?, range()?] })
    }
}

/// How many sessions may own directories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Owners(pub u32);

impl Record for Owners {
    const KIND: u8 = kind::OWNERS;
    const SIZE_HINT: usize = 4;
    fn write(&self, out: &mut Writer) {
        out.u32(self.0);
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        Ok(Owners(input.u32()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(first: u64, end: u64) -> pb::InoRange {
        pb::InoRange { first, end }
    }

    #[test]
    fn numbers_are_given_in_order_and_a_reservation_that_is_told_twice_counts_once() {
        let mut owner = Owner::new(7, 100);
        assert_eq!((owner.id, Owner::session_of(owner.id), owner.take_ino()), (7 << 32 | 1, 7, 0));
        owner.learn(&[range(10, 12), range(20, 21)]);
        assert_eq!([(); 3].map(|()| owner.take_ino()), [10, 11, 20]);
        owner.learn(&[range(11, 12), range(20, 21)]);
        assert_eq!(owner.take_ino(), 0, "they are known, and used up");
        owner.learn(&[range(20, 21), range(30, 31)]);
        owner.learn(&[range(30, 31), range(40, 42)]);
        assert_eq!([(); 4].map(|()| owner.take_ino()), [30, 40, 41, 0]);
        assert!(!owner.has_ino());
        assert_eq!(Owner::decode(&owner.encode()).expect("decodes"), owner);
    }
}

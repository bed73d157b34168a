//! Pure: which objects a volume may delete. A formatted volume has a prefix of its own, and owns all objects there. A
//! loaded volume lives below the prefix of the dumped one, where objects may belong to files that the dump lacks.

use crate::{pb, slice_id};
use std::fmt;

/// Option of a volume's storage: the prefix of its objects, if it was loaded from a dump of another volume.
pub const PREFIX: &str = "prefix";
/// Option of a loaded volume's storage: its `Ownership`. Versions before 0.3 did not record it.
pub const OWNS: &str = "owns";
/// A load or a restore skips so many session numbers, because later sessions than those of the dump or backup have
/// written objects too. So no object name and no keystream is used twice.
pub const SESSIONS_SKIPPED: u64 = 1 << 20;
const NAMED: &str = "+named";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// Sessions from this number on are the volume's own, and so are their objects.
    pub first_session: u64,
    /// The dump had the whole volume, so no other file needs the objects that it named.
    pub has_named: bool,
}

impl Ownership {
    pub const ALL: Ownership = Ownership { first_session: 0, has_named: true };

    /// That of a volume, in a cluster that has reached this session number.
    pub fn of(settings: &pb::VolumeSettings, session: u64) -> Ownership {
        let option = |name| settings.storage.as_ref().and_then(|storage| storage.options.get(name));
        if option(PREFIX).is_none() {
            return Ownership::ALL;
        }
        // Every load has skipped numbers, so the newest sessions are later than those of the dumped volume.
        let first_session = session.saturating_sub(SESSIONS_SKIPPED / 2).max(1);
        option(OWNS).and_then(|text| Ownership::parse(text)).unwrap_or(Ownership { first_session, has_named: false })
    }

    fn parse(text: &str) -> Option<Ownership> {
        let number = text.strip_suffix(NAMED);
        Some(Ownership { first_session: number.unwrap_or(text).parse().ok()?, has_named: number.is_some() })
    }

    /// Whether the volume owns the objects of a slice even if none of its files has ever shown it.
    pub fn has_written(self, id: u64) -> bool {
        slice_id::session(id) >= self.first_session
    }

    /// Whether the volume owns the objects of a slice that one of its files shows, or has shown.
    pub fn has_shown(self, id: u64) -> bool {
        self.has_named || self.has_written(id)
    }
}

/// Whether the cluster has left out this session number. `gaps` are in ascending order.
pub fn is_skipped(gaps: &[pb::SessionGap], session: u64) -> bool {
    gaps.get(gaps.partition_point(|gap| gap.end <= session)).is_some_and(|gap| gap.start <= session)
}

impl fmt::Display for Ownership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.first_session, if self.has_named { NAMED } else { "" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(options: &[(&str, &str)], session: u64) -> Ownership {
        let options = options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let storage = Some(pb::Storage { options, ..Default::default() });
        Ownership::of(&pb::VolumeSettings { storage, ..Default::default() }, session)
    }

    #[test]
    fn a_loaded_volume_owns_what_its_record_says() {
        assert_eq!(of(&[(OWNS, "9")], 5), Ownership::ALL);
        for has_named in [false, true] {
            let owns = Ownership { first_session: 9, has_named };
            assert_eq!(of(&[(PREFIX, "p/"), (OWNS, &owns.to_string())], 5), owns);
            assert!(owns.has_written(slice_id::new(9, 1)) && !owns.has_written(slice_id::new(8, 1)));
            assert_eq!(owns.has_shown(7), has_named);
        }
    }

    #[test]
    fn without_a_record_it_owns_only_what_the_newest_sessions_wrote() {
        for options in [&[(PREFIX, "p/")][..], &[(PREFIX, "p/"), (OWNS, "damaged")]] {
            let owns = of(options, SESSIONS_SKIPPED + 50);
            assert!(!owns.has_shown(7) && !owns.has_shown(slice_id::new(40, 1)));
            assert!(owns.has_written(slice_id::new(SESSIONS_SKIPPED + 41, 1)));
            assert!(!of(options, 3).has_shown(7));
        }
    }
}

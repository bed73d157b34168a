//! Pure: the objects that say which cluster may delete below a prefix, and what they mean for one cluster.
//!
//! Each is `owner/<generation>-<kind>-<cluster id>-<volume's uuid>`. The name says everything, so one listing reads
//! them all, no object ever changes, and no store needs a conditional PUT. The claim of the highest generation owns.

use holdfast_proto::ownership::OWNS;
use holdfast_proto::pb;

/// Begins the names of all directories with claims.
pub const DIRECTORY: &str = "owner";

/// The directory with the claims of a volume. Parts of a dump share a prefix, but each deletes only what it has
/// written. So each has an owner of its own.
pub fn directory(settings: &pb::VolumeSettings) -> String {
    let owns = settings.storage.as_ref().and_then(|storage| storage.options.get(OWNS));
    match owns.and_then(|text| text.parse::<u64>().ok()) {
        Some(first_session) => format!("{DIRECTORY}-{first_session}"),
        None => DIRECTORY.to_owned(),
    }
}

/// One volume in one cluster. Both ids are hex digits.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Party {
    pub cluster: String,
    pub uuid: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// By `format`, `restore`, `load` or a recovery. An earlier owner that is alive disputes it.
    Claimed,
    /// By the operator's decision, which nobody disputes.
    Taken,
    /// The owner has forgotten the volume, and has left its objects.
    Left,
    /// No claim: the party is alive, and objects to the claim of this generation.
    Disputed,
}

impl Kind {
    const ALL: [Kind; 4] = [Kind::Claimed, Kind::Taken, Kind::Left, Kind::Disputed];

    pub fn name(self) -> &'static str {
        match self {
            Kind::Claimed => "claimed",
            Kind::Taken => "taken",
            Kind::Left => "left",
            Kind::Disputed => "disputed",
        }
    }
}

/// One object in the directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    pub generation: u32,
    pub kind: Kind,
    pub party: Party,
}

impl Entry {
    /// None unless `name` gives exactly this text.
    pub fn parse(text: &str) -> Option<Entry> {
        let [generation, kind, cluster, uuid] = text.split('-').collect::<Vec<_>>()[..] else { return None };
        let is_id = |id: &str| (1..=64).contains(&id.len()) && id.bytes().all(|digit| digit.is_ascii_hexdigit());
        let entry = Entry {
            generation: generation.parse().ok()?,
            kind: Kind::ALL.into_iter().find(|known| known.name() == kind)?,
            party: Party { cluster: cluster.to_owned(), uuid: uuid.to_owned() },
        };
        (is_id(cluster) && is_id(uuid) && entry.name() == text).then_some(entry)
    }

    pub fn name(&self) -> String {
        format!("{:06}-{}-{}-{}", self.generation, self.kind.name(), self.party.cluster, self.party.uuid)
    }

    pub fn is_claim(&self) -> bool {
        self.kind != Kind::Disputed
    }
}

/// What the entries mean for one party.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It owns the prefix, in this generation.
    Owner(u32),
    /// It may claim the prefix: nobody has, or only the cluster from which it was recovered.
    Free,
    /// A claim that was there is gone.
    Missing,
    /// This later claim is another party's.
    Superseded(Entry),
    /// It has the last claim, but this party uses the prefix too.
    Disputed(Party),
}

/// `recorded`: the claim that the party's cluster has last held in this place.
pub(super) fn judge(entries: &[Entry], own: &Party, recorded: Option<&pb::OwnerClaim>) -> Verdict {
    let claims = entries.iter().filter(|entry| entry.is_claim());
    let Some(last) = claims.max_by_key(|entry| (entry.generation, entry.party == *own)) else {
        return if recorded.is_none() && entries.is_empty() { Verdict::Free } else { Verdict::Missing };
    };
    // A dispute of a later generation shows that the store has lost a claim.
    if entries.iter().any(|entry| entry.generation > last.generation) {
        return Verdict::Missing;
    }
    let rival = entries.iter().find(|entry| entry.generation == last.generation && entry.party != last.party);
    if last.party == *own {
        return rival.map_or(Verdict::Owner(last.generation), |rival| Verdict::Disputed(rival.party.clone()));
    }
    let is_predecessor = recorded.is_some_and(|recorded| {
        recorded.cluster == last.party.cluster && recorded.generation == u64::from(last.generation)
    });
    if is_predecessor && last.party.uuid == own.uuid && rival.is_none() {
        return Verdict::Free;
    }
    Verdict::Superseded(last.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn party(cluster: &str) -> Party {
        Party { cluster: cluster.into(), uuid: "ff".into() }
    }

    fn entry(generation: u32, kind: Kind, cluster: &str) -> Entry {
        Entry { generation, kind, party: party(cluster) }
    }

    #[test]
    fn no_set_of_entries_has_two_owners() {
        let mut possible = Vec::new();
        for generation in [1, 2] {
            for kind in [Kind::Claimed, Kind::Taken, Kind::Disputed] {
                possible.extend(["a", "b"].map(|cluster| entry(generation, kind, cluster)));
            }
        }
        for set in 0_u32..1 << possible.len() {
            let chosen = (0..possible.len()).filter(|at| set >> at & 1 == 1);
            let entries: Vec<Entry> = chosen.map(|at| possible[at].clone()).collect();
            let owns = |cluster| matches!(judge(&entries, &party(cluster), None), Verdict::Owner(_));
            assert!(!(owns("a") && owns("b")), "{entries:?}");
        }
    }

    #[test]
    fn an_empty_listing_makes_no_owner_of_a_cluster_that_had_a_claim() {
        let recorded = pb::OwnerClaim { cluster: "a".into(), generation: 1, ..Default::default() };
        assert_eq!(judge(&[], &party("a"), None), Verdict::Free);
        assert_eq!(judge(&[], &party("a"), Some(&recorded)), Verdict::Missing);
        let without_the_winner = [entry(1, Kind::Claimed, "a"), entry(2, Kind::Disputed, "a")];
        assert_eq!(judge(&without_the_winner, &party("a"), Some(&recorded)), Verdict::Missing);
    }

    #[test]
    fn a_recovered_cluster_succeeds_only_the_claim_that_it_knew() {
        let recorded = pb::OwnerClaim { cluster: "a".into(), generation: 1, ..Default::default() };
        let entries = [entry(1, Kind::Claimed, "a"), entry(2, Kind::Claimed, "b")];
        assert_eq!(judge(&entries[..1], &party("c"), Some(&recorded)), Verdict::Free);
        assert_eq!(judge(&entries, &party("c"), Some(&recorded)), Verdict::Superseded(entries[1].clone()));
    }

    #[test]
    fn a_damaged_name_is_refused_or_is_another_entrys_own() {
        let sound = entry(7, Kind::Taken, "0a");
        let name = sound.name();
        assert_eq!(Entry::parse(&name), Some(sound));
        for at in 0..name.len() {
            for other in ["", "-", "+", "/", "9", "é", "99999999999"] {
                let damaged = format!("{}{other}{}", &name[..at], &name[at + 1..]);
                assert!(Entry::parse(&damaged).is_none_or(|entry| entry.name() == damaged), "{damaged}");
            }
        }
    }
}

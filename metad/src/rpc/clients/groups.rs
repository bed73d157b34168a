//! Pure: the members of cache groups, as they tell the leader every second. A reader's question costs the same however
//! many members there are, as long as they stay the same.

use crate::metrics::{GROUP_MEMBERS, GROUP_SPARED_BYTES};
use bytes::Bytes;
use holdfast_daemon::status::show;
use holdfast_proto::limits::{GROUP_MEMBERS_MAX, GROUP_SILENCE};
use holdfast_proto::pb::group_query::About;
use holdfast_proto::{FsErrno, pb};
use holdfast_rules::apply::Verdict;
use prost::Message;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::{Duration, Instant};

/// In all groups together.
const ALL_MEMBERS_MAX: usize = 4 * GROUP_MEMBERS_MAX;
const SWEEP_EVERY: Duration = Duration::from_millis(500);

#[derive(Default)]
struct Group {
    /// By address, each with the time of its last word.
    members: BTreeMap<String, (pb::GroupMember, Instant)>,
    /// The version, and an encoded reply with the members alone. None: they have changed since.
    listed: Option<(u64, Bytes)>,
}

fn for_readers(member: &pb::GroupMember) -> pb::GroupMember {
    pb::GroupMember { host: String::new(), counts: None, ..member.clone() }
}

impl Group {
    fn listed(&mut self) -> &(u64, Bytes) {
        self.listed.get_or_insert_with(|| {
            let members = self.members.values().map(|(member, _)| for_readers(member)).collect();
            let encoded = pb::GroupReply { members, ..Default::default() }.encode_to_vec();
            let mut hasher = DefaultHasher::new();
            encoded.hash(&mut hasher);
            (hasher.finish().max(1), encoded.into())
        })
    }
}

#[derive(Default)]
pub struct Groups {
    /// The term in which this node has first been asked, and when.
    began: Option<(u64, Instant)>,
    swept: Option<Instant>,
    count: usize,
    /// By volume and name.
    groups: BTreeMap<(u32, String), Group>,
}

impl Groups {
    /// Completes the answer that the state has given.
    pub fn answer(&mut self, volume: u32, ask: &pb::GroupQuery, reply: Bytes, (term, now): (u64, Instant)) -> Verdict {
        self.sweep(now);
        let began = self.began.filter(|(old, _)| *old == term).map_or(now, |(_, began)| began);
        self.began = Some((term, began));
        let key = (volume, ask.group.clone());
        let member = || pb::GroupReply::decode(reply.clone()).unwrap_or_default().members.pop().unwrap_or_default();
        match &ask.about {
            Some(About::Members(known)) => return self.members(&key, *known, now < began + GROUP_SILENCE),
            Some(About::Serves(_)) if !self.note(key.clone(), member(), now) => {
                return Verdict::Refused(FsErrno::NoSpc);
            }
            Some(About::Leaves(member)) => self.remove(&key, &member.address),
            _ => {}
        }
        Verdict::Reply(reply)
    }

    fn members(&mut self, key: &(u32, String), known: u64, may_lack_some: bool) -> Verdict {
        let (version, members) = self.groups.get_mut(key).map(|group| group.listed().clone()).unwrap_or_default();
        let head = pb::GroupReply { version, may_lack_some, ..Default::default() }.encode_to_vec();
        // Two encoded messages in a row are one with the fields of both.
        Verdict::Reply([&head[..], if version == known { &[] } else { &members }].concat().into())
    }

    /// False: there is no room.
    fn note(&mut self, key: (u32, String), member: pb::GroupMember, now: Instant) -> bool {
        let members = self.groups.get(&key).map(|group| &group.members);
        let is_known = members.is_some_and(|members| members.contains_key(&member.address));
        if !is_known && (self.count >= ALL_MEMBERS_MAX || members.map_or(0, BTreeMap::len) >= GROUP_MEMBERS_MAX) {
            return false;
        }
        self.count += usize::from(!is_known);
        let (group, new) = (self.groups.entry(key).or_default(), for_readers(&member));
        if group.members.insert(member.address.clone(), (member, now)).is_none_or(|(old, _)| for_readers(&old) != new) {
            group.listed = None;
        }
        true
    }

    fn remove(&mut self, key: &(u32, String), address: &str) {
        let Some(group) = self.groups.get_mut(key) else { return };
        self.count -= usize::from(group.members.remove(address).is_some());
        group.listed = None;
        if group.members.is_empty() {
            self.groups.remove(key);
        }
    }

    fn sweep(&mut self, now: Instant) {
        if self.swept.is_some_and(|swept| now < swept + SWEEP_EVERY) {
            return;
        }
        self.swept = Some(now);
        let silent = self.groups.iter().flat_map(|(key, group)| {
            let silent = group.members.iter().filter(|(_, (_, heard))| now > *heard + GROUP_SILENCE);
            silent.map(|(address, _)| (key.clone(), address.clone()))
        });
        for (key, address) in silent.collect::<Vec<_>>() {
            self.remove(&key, &address);
        }
    }

    /// The groups of one volume, or of all.
    pub fn status(&mut self, only: Option<u32>, now: Instant) -> Vec<(u32, pb::GroupStatus)> {
        self.sweep(now);
        let chosen = self.groups.iter().filter(|((volume, _), _)| only.is_none_or(|only| only == *volume));
        let status = |((volume, name), group): (&(u32, String), &Group)| {
            let members = group.members.values().map(|(member, _)| member.clone()).collect();
            (*volume, pb::GroupStatus { name: name.clone(), members })
        };
        chosen.map(status).collect()
    }
}

/// Lines for Prometheus. They bypass the recorder, which would keep the series of a group that has ended.
pub fn metrics(groups: &[(u32, pb::GroupStatus)], volumes: &[pb::VolumeSettings]) -> String {
    let series = |(name, help): (&str, &str), value: fn(&pb::GroupStatus) -> u64| {
        let lines = groups.iter().filter_map(|(volume, group)| {
            let volume = &volumes.iter().find(|known| known.id == *volume)?.name;
            Some(format!("{name}{{volume=\"{volume}\",group=\"{}\"}} {}\n", group.name, value(group)))
        });
        format!("# HELP {name} {help}\n# TYPE {name} gauge\n{}", lines.collect::<String>())
    };
    series(GROUP_MEMBERS, |group| group.members.len() as u64) + &series(GROUP_SPARED_BYTES, show::spared_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(groups: &mut Groups, about: About, at: (u64, Instant)) -> Result<pb::GroupReply, Verdict> {
        let members = if let About::Serves(member) = &about { vec![member.clone()] } else { Vec::new() };
        let reply = pb::GroupReply { members, ..Default::default() }.encode_to_vec().into();
        match groups.answer(
            1,
            &pb::GroupQuery { group: "g".into(), about: Some(about), ..Default::default() },
            reply,
            at,
        ) {
            Verdict::Reply(reply) => Ok(pb::GroupReply::decode(reply).expect("a reply")),
            other => Err(other),
        }
    }

    fn member(number: usize, reads: u64) -> pb::GroupMember {
        let counts = Some(pb::GroupCounts { reads, ..Default::default() });
        pb::GroupMember { id: number as u64, address: format!("m:{number}"), counts, ..Default::default() }
    }

    #[test]
    fn members_are_sent_only_when_they_have_changed_and_silent_ones_go() {
        let (groups, start) = (&mut Groups::default(), Instant::now());
        let at = |seconds| (1, start + Duration::from_secs(seconds));
        (0..2).for_each(|number| drop(ask(groups, About::Serves(member(number, 0)), at(0))));
        let first = ask(groups, About::Members(0), at(0)).expect("answers");
        assert_eq!((first.members.len(), first.may_lack_some), (2, true));
        ask(groups, About::Serves(member(1, 99)), at(4)).expect("serves");
        let same = ask(groups, About::Members(first.version), at(4)).expect("answers");
        assert_eq!((same.version, same.members.len()), (first.version, 0));
        let later = ask(groups, About::Members(first.version), at(7)).expect("answers");
        assert_eq!((later.members, later.may_lack_some), (vec![for_readers(&member(1, 0))], false));
        ask(groups, About::Leaves(member(1, 0)), at(7)).expect("leaves");
        let none = ask(groups, About::Members(later.version), (2, at(7).1)).expect("answers");
        assert_eq!((none.version, none.may_lack_some, groups.count, groups.groups.len()), (0, true, 0, 0));
    }

    #[test]
    fn a_full_group_takes_no_new_member_and_keeps_its_own() {
        let (groups, at) = (&mut Groups::default(), (1, Instant::now()));
        assert!((0..GROUP_MEMBERS_MAX).all(|number| ask(groups, About::Serves(member(number, 0)), at).is_ok()));
        let more = ask(groups, About::Serves(member(GROUP_MEMBERS_MAX, 0)), at);
        assert_eq!(more, Err(Verdict::Refused(FsErrno::NoSpc)));
        assert!(ask(groups, About::Serves(member(0, 1)), at).is_ok());
    }
}

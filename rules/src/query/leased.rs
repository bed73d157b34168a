//! Which directories' leases (rpc/clients/leases) cover an answer. While a client holds all of them, the answer stays
//! true.

use crate::apply::Verdict;
use crate::apply::tree::trash;
use holdfast_proto::lease::covering;
use holdfast_proto::pb::query::Ask;
use holdfast_proto::{FsErrno, pb};
use prost::Message;

/// None: no lease can cover it.
pub fn dirs(ask: &Ask, verdict: &Verdict) -> Option<Vec<u64>> {
    let mut dirs = match ask {
        Ask::Lookup(lookup) if [&b"."[..], b".."].contains(&&lookup.name[..]) => return None,
        Ask::Lookup(lookup) => vec![lookup.parent],
        Ask::Getattr(_) | Ask::Open(_) => Vec::new(),
        Ask::Readdir(listing) => vec![listing.ino],
        _ => return None,
    };
    let attrs = match (ask, verdict) {
        (Ask::Lookup(_), Verdict::Refused(FsErrno::NoEnt)) => Vec::new(),
        (Ask::Readdir(_), Verdict::Reply(reply)) => {
            let listing = pb::ReaddirReply::decode(reply.clone()).ok()?;
            listing.entries.into_iter().filter_map(|entry| entry.attr).collect()
        }
        (_, Verdict::Reply(reply)) => vec![pb::EntryReply::decode(reply.clone()).ok()?.attr?],
        _ => return None,
    };
    for attr in attrs {
        match covering(&attr) {
            0 => {}
            dir if dirs.contains(&dir) => {}
            dir => dirs.push(dir),
        }
    }
    // Each removal changes the trash, and its sender does not know where.
    (!dirs.is_empty() && !dirs.iter().any(|dir| trash::is_own(*dir))).then_some(dirs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::TestFs;
    use crate::query;
    use crate::store::KvCommit;
    use bytes::Bytes;
    use holdfast_proto::{Ask as _, ROOT_INO};
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{Rng, SeedableRng};

    const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

    /// A client that holds leases, and remembers all that it may.
    #[derive(Default)]
    struct Client {
        known: Vec<(Ask, Vec<u64>, Verdict)>,
    }

    fn ask(fs: &TestFs, ask: &Ask) -> Verdict {
        let query = pb::Query { session: fs.session(), key: fs.key(), ask: Some(ask.clone()), ..Default::default() };
        fs.store().view(|view| query::answer(view, &query)).expect("answers")
    }

    /// What a client remembers of an answer. The attributes of a file with names in several directories are not
    /// covered.
    fn kept(ask: &Ask, answer: &Verdict) -> Verdict {
        let strip = |attr: &mut pb::Attr| {
            if covering(attr) == 0 {
                *attr = pb::Attr { ino: attr.ino, ..Default::default() };
            }
        };
        let Verdict::Reply(bytes) = answer else { return answer.clone() };
        if matches!(ask, Ask::Readdir(_)) {
            let mut listing = pb::ReaddirReply::decode(bytes.clone()).expect("decodes");
            listing.entries.iter_mut().filter_map(|entry| entry.attr.as_mut()).for_each(strip);
            return Verdict::Reply(listing.encode_to_vec().into());
        }
        let mut entry = pb::EntryReply::decode(bytes.clone()).expect("decodes");
        entry.attr.iter_mut().for_each(strip);
        Verdict::Reply(entry.encode_to_vec().into())
    }

    impl Client {
        fn look_at_all(&mut self, fs: &TestFs, inos: &[u64]) {
            self.known.clear();
            let mut asks = Vec::new();
            for ino in inos.iter().copied() {
                asks.extend(NAMES.map(|name| {
                    pb::LookupQuery { parent: ino, name: Bytes::from_static(name.as_bytes()) }.into_wire()
                }));
                asks.push(pb::GetattrQuery { ino }.into_wire());
                asks.push(pb::ReaddirQuery { ino, after: 0, bytes_max: 1 << 16, with_attrs: true }.into_wire());
            }
            for one in asks {
                let answer = ask(fs, &one);
                if let Some(dirs) = dirs(&one, &answer) {
                    let answer = kept(&one, &answer);
                    self.known.push((one, dirs, answer));
                }
            }
        }

        /// Others have changed something. What was not recalled must still be true.
        fn check(&mut self, fs: &TestFs, op: &str) {
            let changed = &fs.last_effects().dirs;
            self.known.retain(|(_, dirs, _)| !dirs.iter().any(|dir| changed.contains(dir)));
            for (one, dirs, answer) in &self.known {
                assert_eq!(
                    &kept(one, &ask(fs, one)),
                    answer,
                    "{op} changed {one:?}, covered by {dirs:?}, and recalled {changed:?}"
                );
            }
        }
    }

    fn change(fs: &mut TestFs, random: &mut StdRng, inos: &[u64]) -> String {
        let mut ino = || *inos.choose(random).expect("some");
        let (file, from, to) = (ino(), ino(), ino());
        let mut name = || *NAMES.choose(random).expect("some");
        let (old, new) = (name(), name());
        let what = random.random_range(0..14);
        let done = match what {
            0 | 1 => fs.create_at(from, old, 0o600, false).is_ok(),
            2 => fs.mkdir_at(from, old, 0o700).is_ok(),
            3 => fs.link(file, from, old).is_ok(),
            4 => fs.unlink_at(from, old).is_ok(),
            5 => fs.mutate(pb::RmdirOp { parent: from, name: old.into() }).is_ok(),
            6 | 7 => fs.rename(from, old, to, new, 0).is_ok(),
            8 => fs.rename(from, old, to, new, libc::RENAME_EXCHANGE).is_ok(),
            9 => fs.write(file, random.random_range(0..9), 5).is_ok(),
            10 => fs.chmod(file, random.random_range(0..0o777)).is_ok(),
            11 => fs.truncate(file, random.random_range(0..20)).is_ok(),
            12 => fs.set_xattr(file, "user.x", b"1", 0).is_ok(),
            _ => fs.copy((file, 0), (to, 3), 4).is_ok(),
        };
        format!("operation {what} on {file}, {from}/{old}, {to}/{new}, done: {done}:")
    }

    #[test]
    fn what_is_not_recalled_is_still_true() {
        for seed in 0..12 {
            let (mut fs, mut random, mut client) = (TestFs::new(), StdRng::seed_from_u64(seed), Client::default());
            if seed % 2 == 1 {
                fs.keep_removed(1);
            }
            let mut inos = vec![ROOT_INO];
            for _ in 0..300 {
                client.look_at_all(&fs, &inos);
                let op = change(&mut fs, &mut random, &inos);
                client.check(&fs, &op);
                for ino in fs.last_effects().inos.clone() {
                    if !inos.contains(&ino) {
                        inos.push(ino);
                    }
                }
                // A few that live are enough.
                inos.retain(|ino| fs.getattr(*ino).is_ok_and(|attr| attr.nlink > 0));
            }
        }
    }
}

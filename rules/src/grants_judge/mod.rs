//! The judge of grants. Limited and read-only sessions send every operation, query and step with arbitrary inode
//! numbers, while an administrator moves directories and changes grants (rules/src/apply/sessions/access.md).
//!
//! - Nothing outside the grant may change (`oracle`).
//! - Nothing outside may be shown: each request also runs on a twin of the state in which all that is different
//!   (`scope`). Both must give the same reply, and the same files inside the grant.
//! - No step that stays inside the grant is refused.
//! - The sessions of tokens are judged likewise. Their replies also depend on no credential and no foreign checksum.
//!
//! It runs at feature level 5, and with screening at level 4. For more seeds:
//!
//! ```text
//! HOLDFAST_SEED=100 HOLDFAST_SEEDS=1000 cargo test --workspace --lib grants_judge::no_seed
//! ```

mod cases;
mod costs;
mod draw;
mod oracle;
mod requests;
mod role_keys;
mod scope;
mod tokens;
mod world;

use crate::apply::sessions::access;
use crate::apply::tree::trash;
use crate::apply::{Verdict, invariants};
use crate::query::background;
use crate::store::read;
use draw::Draw;
use holdfast_proto::op::{Sender, ask_name, op_name, op_sender};
use holdfast_proto::pb::{self, mutation::Op};
use holdfast_proto::{Op as _, ROOT_INO};
use prost::Message;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use scope::Scope;
use std::collections::BTreeSet;
use world::{Guard, VOLUME, World};

const ROUNDS: usize = 800;
/// With so many seeds, each kind of request must have succeeded.
const SEEDS: u64 = 10;
const CLIENTS: [&str; 3] = ["one", "two", "viewer"];
const PATHS: [&str; 6] = ["/a", "/a", "/b", "/a/x", "/b/x", ""];

/// One seed's world, and the sessions in it.
struct Trial {
    random: StdRng,
    world: World,
    admin: u64,
    /// The sessions of `CLIENTS`. 0: none.
    sessions: [u64; 3],
    /// The clients have tokens in the place of grants.
    has_tokens: bool,
    /// Names of the requests that some session has got a reply to.
    answered: BTreeSet<&'static str>,
}

impl Trial {
    fn new(seed: u64, guard: Guard) -> Trial {
        let mut world = World::new(guard);
        let admin = world.furnish();
        // Without a trash, removed files are orphans.
        let trash_days = Some(u32::from(!seed.is_multiple_of(3)));
        world.by_leader(pb::ConfigVolumeOp { name: "vol".into(), trash_days, ..Default::default() });
        world.grant("one", "/a", false);
        world.grant("two", "/b", false);
        world.grant("viewer", if seed.is_multiple_of(2) { "/a" } else { "" }, true);
        Trial {
            random: StdRng::seed_from_u64(seed),
            world,
            admin,
            sessions: [0; 3],
            has_tokens: false,
            answered: BTreeSet::new(),
        }
    }

    /// A token must not need enforced grants.
    fn with_tokens(seed: u64) -> Trial {
        let mut trial = Trial { has_tokens: true, ..Trial::new(seed, Guard::Apply) };
        trial.world.by_leader(pb::EnforceAccessOp { enforced: seed % 4 < 2 });
        trial
    }

    /// A token opens what the client's grant would.
    fn identity_of(&mut self, client: &str) -> Option<String> {
        let identity = format!("client/{client}");
        if !self.has_tokens {
            return Some(identity);
        }
        let granted = access::granted(&self.world.state, &identity, "vol").expect("reads")?;
        self.world.token(self.admin, granted.root, if granted.read_only { 0 } else { 1 << 40 }).ok()
    }

    /// Err: what a session has changed or seen beyond its grant.
    fn run(&mut self) -> Result<(), String> {
        for round in 0..ROUNDS {
            match self.random.random_range(0..200) {
                0 => self.change_grant(),
                1..4 => self.world.do_chores(),
                4..12 => self.move_directory(),
                12..36 => self.administer(),
                _ => self.attack().map_err(|why| format!("round {round}: {why}"))?,
            }
        }
        let problems = invariants::check(&self.world.state).expect("reads");
        if problems.is_empty() { Ok(()) } else { Err(format!("{problems:?}")) }
    }

    /// Also ends the sessions that the leader would end.
    fn change_grant(&mut self) {
        let client = CLIENTS.choose(&mut self.random).expect("some");
        if self.random.random_ratio(1, 5) {
            self.world.by_leader(pb::RevokeAccessOp { client: (*client).into(), volume: None });
        } else {
            let path = PATHS.choose(&mut self.random).expect("some");
            self.world.grant(client, path, path.is_empty() || self.random.random_ratio(1, 5));
        }
        let sessions = background::foreign_sessions(&self.world.state).expect("reads");
        self.world.by_leader(pb::ExpireSessionsOp { sessions, timed_out: true });
    }

    /// Prefers directories in which a client has begun something.
    fn move_directory(&mut self) {
        let state = &self.world.state;
        let inodes = scope::inodes(state);
        let mut in_use: BTreeSet<u64> =
            read::clones(state, VOLUME).expect("reads").iter().map(|job| job.source).collect();
        in_use.extend(inodes.iter().filter(|inode| inode.owner != 0 || inode.is_orphan()).map(|inode| inode.parent));
        let is_eager: bool = self.random.random();
        let mut entries = scope::entries(state);
        entries.retain(|entry| entry.is_dir && entry.parent != ROOT_INO && !trash::is_own(entry.parent));
        let targets: Vec<u64> = entries.iter().map(|entry| entry.parent).collect();
        entries.retain(|entry| !is_eager || in_use.contains(&entry.ino));
        let Some(entry) = entries.choose(&mut self.random) else { return };
        let new_parent = *targets.choose(&mut self.random).expect("some");
        let new_name = format!("moved{}", self.world.index).into();
        let op = pb::RenameOp {
            parent: entry.parent,
            name: entry.name.clone(),
            new_parent,
            new_name,
            flags: 0,
            condition: None,
        };
        self.world.insist(self.admin, op.into_wire());
    }

    fn administer(&mut self) {
        let scope = Scope::of(&self.world.state, self.admin);
        let op = Draw::new(&mut self.random, &self.world, &scope).op();
        if !matches!(op, Op::CloseSession(_)) {
            let name = op_name(&op);
            let verdict = self.world.insist(self.admin, op);
            self.note(name, &verdict);
        }
    }

    fn attack(&mut self) -> Result<(), String> {
        let at = *[0, 0, 0, 1, 1, 2].choose(&mut self.random).expect("some");
        if read::session(&self.world.state, self.sessions[at]).expect("reads").is_none() {
            let identity = self.identity_of(CLIENTS[at]);
            self.sessions[at] = identity.and_then(|identity| self.world.open(&identity).ok()).unwrap_or_default();
            return Ok(());
        }
        let scope = Scope::of(&self.world.state, self.sessions[at]);
        assert_ne!(scope.session.access, access::ALL);
        let choice = self.random.random_range(0..20);
        let mut draw = Draw::new(&mut self.random, &self.world, &scope);
        let op = match choice {
            0..7 => {
                let ask = draw.ask();
                let verdict = oracle::judge_ask(&self.world, &scope, &ask).map_err(|why| format!("{ask:?} {why}"))?;
                self.note(ask_name(&ask), &verdict);
                return Ok(());
            }
            7 => Op::Own(pb::OwnOp { ino: draw.dir() }),
            8..10 => Op::Ahead(draw.ahead(false)),
            10 => {
                let op = Op::Ahead(draw.ahead(true));
                oracle::judge_honest(&self.world, &scope, &op).map_err(|why| format!("{op:?} {why}"))?;
                op
            }
            11 => draw.clone_step().unwrap_or_else(|| draw.op()),
            _ => draw.op(),
        };
        if matches!(op, Op::CloseSession(_)) && self.random.random_ratio(3, 4) {
            return Ok(());
        }
        let outcome = oracle::judge_op(&mut self.world, &scope, &op).map_err(|why| format!("{op:?} {why}"))?;
        self.world.recall(&outcome.effects.owned);
        self.note(op_name(&op), &outcome.verdict);
        if let (Op::Ahead(ahead), Verdict::Reply(reply)) = (&op, outcome.verdict) {
            let done = pb::AheadReply::decode(reply).expect("decodes").done as usize;
            self.answered.extend(ahead.steps[..done].first().map(|_| "a step"));
        }
        Ok(())
    }

    fn note(&mut self, name: &'static str, verdict: &Verdict) {
        if matches!(verdict, Verdict::Reply(_)) {
            self.answered.insert(name);
        }
    }
}

fn seeds(usual_count: u64) -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let first = number("HOLDFAST_SEED");
    let count = number("HOLDFAST_SEEDS").unwrap_or(if first.is_some() { 1 } else { usual_count });
    first.unwrap_or(0)..first.unwrap_or(0) + count
}

fn judge(guard: Guard, seeds: std::ops::Range<u64>) {
    let run = |seed| {
        println!("HOLDFAST_SEED={seed}");
        let mut trial = Trial::new(seed, guard);
        if let Err(why) = trial.run() {
            panic!("HOLDFAST_SEED={seed}: {why}");
        }
        trial.answered
    };
    let mut answered: BTreeSet<_> = seeds.clone().flat_map(run).collect();
    if seeds.end - seeds.start < SEEDS {
        return;
    }
    // A generator whose requests are always invalid would prove nothing.
    let mut wanted = BTreeSet::from(["a step"]);
    let ops = requests::blank_ops();
    wanted.extend(ops.iter().filter(|op| matches!(op_sender(op), Sender::User | Sender::Session)).map(op_name));
    wanted.extend(requests::blank_asks().iter().map(ask_name));
    // The level of the other guards has no tokens, and no records of losses or removals.
    let newer = ["create_token", "change_token", "proxy", "report_losses", "untrash"];
    wanted.retain(|name| guard == Guard::Apply || !newer.contains(name));
    // Each new kind of request shifts all draws, and a rare success may then come some seeds later.
    for seed in seeds.end..seeds.end + 2 * SEEDS {
        if !wanted.is_subset(&answered) {
            answered.extend(run(seed));
        }
    }
    let missing: Vec<_> = wanted.difference(&answered).collect();
    assert!(missing.is_empty(), "these requests have never succeeded: {missing:?}");
}

#[test]
fn no_seed_gets_beyond_a_grant() {
    judge(Guard::Apply, seeds(SEEDS));
}

#[test]
fn no_seed_gets_beyond_a_grant_before_the_level_is_raised() {
    judge(Guard::Screen, seeds(SEEDS / 2));
}

#[test]
fn no_seed_gets_beyond_a_token() {
    for seed in seeds(SEEDS) {
        let mut trial = Trial::with_tokens(seed);
        // Each new kind of request shifts all draws, and a rare success may then need further rounds.
        let has_succeeded = (0..5).any(|_| {
            assert_eq!(trial.run(), Ok(()), "HOLDFAST_SEED={seed}");
            ["read_slices", "volume"].iter().all(|name| trial.answered.contains(name))
        });
        assert!(has_succeeded, "HOLDFAST_SEED={seed}");
    }
}

#[test]
fn the_judge_convicts_the_rules_of_level_4() {
    assert!((0..8).any(|seed| Trial::new(seed, Guard::None).run().is_err()));
}

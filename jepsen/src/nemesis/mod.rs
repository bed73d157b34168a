//! Nemeses: faults that are injected for a while and then healed. Each returns evidence of whether it took effect.

use crate::run::world::World;
use holdfast_tests::faulty_http::Fault;
use holdfast_tests::torn_disk::Hang;
use partial_store::Partial;
use rand::rngs::StdRng;
use serde_json::{Map, Value, json};
use std::ops::Range;
use std::time::{Duration, Instant};

mod client;
mod clock;
mod disk;
mod group;
mod hung_disk;
mod logs;
mod members;
mod names;
mod network;
mod partial_store;
mod process;
mod relay;
mod slow_link;
pub(crate) mod store;
mod throttled;

/// Some faults need a leader. If there is none for so long, the fault cannot be injected.
const BEGINS_WITHIN: Duration = Duration::from_secs(12);
/// How long a node, a log or DNS is sick. Clients may wait 10 s, so they must go on before the fault ends.
const SICK_SECONDS: Range<f64> = 15.0..18.0;

/// Whether a fault took effect, and how that was seen.
#[derive(Clone, Debug)]
pub struct Bite {
    pub bit: bool,
    pub evidence: Value,
}

pub trait Nemesis: Send {
    /// Injects the fault. Returns what was chosen, for readers of the history.
    ///
    /// # Errors
    /// Why this is impossible now, such as a missing leader.
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String>;

    /// Called again and again while the fault lasts, for one that strikes more than once.
    fn again(&mut self, _world: &World) {}

    /// Checks, before healing, whether the fault took effect.
    fn look(&mut self, world: &World) -> Bite;

    /// How long it lasts.
    fn seconds(&self) -> Range<f64> {
        2.0..4.0
    }

    /// Heals the fault. It must know its target since `begin`: the leader may have changed.
    fn end(&mut self, world: &World);
}

/// What a fault acts on. Two faults of one family are never injected together. Families begin and are healed in this
/// order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    /// Clocks, and the speed of disks. All nodes and mounts run with the shim.
    Clock,
    Network,
    /// The object store. The volume uses one that can fail.
    Store,
    /// The same, and the volume verifies that each new object exists.
    LosingStore,
    /// Processes and disks of nodes. Also faults of logs and DNS, which end or move the leader.
    Node,
    /// The same, with a spare node.
    Members,
    /// The same, with disks that lose single sectors in a power loss, and can hang.
    Torn,
    /// Last, because a new mount waits for calls on the old one, and these wait until everything else is healed.
    Client,
}

impl Family {
    /// Whether faults of both families are possible at the same time.
    pub(crate) fn goes_with(self, other: Family) -> bool {
        self.place() != other.place()
    }

    /// One family for all that act on the same thing.
    fn place(self) -> Family {
        match self {
            Family::LosingStore => Family::Store,
            Family::Members | Family::Torn => Family::Node,
            other => other,
        }
    }
}

/// A kind of fault.
pub struct Kind {
    pub name: &'static str,
    pub what: &'static str,
    pub family: Family,
    make: fn() -> Box<dyn Nemesis>,
}

macro_rules! kinds {
    ($($name:literal, $what:literal, $family:ident, $make:expr;)*) => {
        pub(crate) const ALL: &[Kind] = &[$(
            Kind { name: $name, what: $what, family: Family::$family, make: || Box::new($make) },
        )*];
    };
}

kinds! {
    "kill-leader", "kill -9 of the leader", Node, process::Kill::of(process::Whom::Leader);
    "kill-one", "kill -9 of any node", Node, process::Kill::of(process::Whom::One);
    "kill-majority", "kill -9 of two nodes of three", Node, process::Kill::of(process::Whom::Majority);
    "kill-all", "kill -9 of all nodes", Node, process::Kill::of(process::Whom::All);
    "transfer", "the leader hands over to another node", Node, process::Transfer::default();
    "pause-leader", "SIGSTOP of the leader", Node, process::Pause::default();
    "wipe", "a node is killed and comes back with an empty disk", Node, process::Wipe::default();
    "install", "a node with an empty disk is killed while it receives a checkpoint", Node, process::Install::default();
    "members", "a node is replaced by a spare one, and later replaces it again", Members, members::Replace::default();
    "partition-leader", "the leader and the other nodes cannot reach each other", Network,
        network::Cut::of(network::Shape::Leader);
    "partition-ring", "each node reaches a majority, but each a different one", Network,
        network::Cut::of(network::Shape::Ring);
    "partition-one-way", "a node can send to the others, but receives nothing from them", Network,
        network::Cut::of(network::Shape::OneWay);
    "partition-client", "a client is cut off from all nodes", Network, network::Cut::of(network::Shape::Client);
    "partition-client-leader", "a client cannot reach the leader, but reaches the followers", Network,
        network::Cut::of(network::Shape::ClientFromLeader);
    "partition-followers", "followers cannot connect to the leader; all other connections work", Network,
        network::Cut::of(network::Shape::Followers);
    "port-blocked", "nobody can connect to the leader; it connects to its followers", Network,
        network::Cut::of(network::Shape::Port);
    "loss", "every node loses a fifth of its packets", Network, network::Cut::of(network::Shape::Loss);
    "reset", "connections of a node are reset", Network, network::Cut::of(network::Shape::Reset);
    "delay", "packets of a node arrive late and out of order", Network, relay::Spoil::of(relay::How::Delay);
    "duplicate", "packets of a node arrive twice", Network, relay::Spoil::of(relay::How::Duplicate);
    "slow-link", "the link of a client carries only 2 Mbit/s", Network, slow_link::Slow::default();
    "clock-jump", "the wall clock of a node jumps by up to an hour, and back", Clock,
        clock::Wrong::of(clock::How::Jump);
    "clock-rate", "all clocks of a node run a tenth too fast or too slow", Clock, clock::Wrong::of(clock::How::Rate);
    "clock-leader", "the wall clock of the leader is hours off", Clock, clock::Wrong::of(clock::How::LeaderHoursOff);
    "clock-client", "the wall clock of a machine with a mount is hours off", Clock,
        clock::Wrong::of(clock::How::ClientHoursOff);
    "slow-disk", "each sync of a node's disk takes 100 to 600 ms longer", Clock, disk::Slow::default();
    "throttle-one", "each sync of one node takes 2.5 to 4 s", Clock, throttled::Throttled::of(1);
    "throttle-two", "each sync of two nodes takes 2.5 to 4 s", Clock, throttled::Throttled::of(2);
    "throttle-all", "each sync of all nodes takes 2.5 to 4 s", Clock, throttled::Throttled::of(usize::MAX);
    "power-one", "a node loses power, and all data that it had not synced", Node,
        disk::Power { all: false, ..Default::default() };
    "power-all", "all nodes lose power at once, and all data that they had not synced", Node,
        disk::Power { all: true, ..Default::default() };
    "power-torn", "all nodes lose power at once, and random sectors of the data that they had not synced", Torn,
        disk::Torn::default();
    "disk-full", "the disk of the leader is full", Node, disk::Full::default();
    "fsync-error", "fsync fails on a node", Node, disk::Fsync::default();
    "flip", "a bit flips in a log file of a node that is down", Node, disk::Damage::of(disk::How::Flip);
    "truncate", "a log file of a node that is down is truncated", Node, disk::Damage::of(disk::How::Truncate);
    "client-kill", "kill -9 of a mount, which ends with its process", Client, client::Kill::default();
    "client-pause", "SIGSTOP of the process of a mount, usually for longer than its session lease", Client,
        client::Pause::default();
    "client-remount", "holdfast remount hands the mounts to new processes, one after the other", Client,
        client::HandOver::by(client::How::Remount);
    "client-take-over", "kill -9 of the processes that serve the mounts, one after the other; new ones take over", Client,
        client::HandOver::by(client::How::Kill);
    "store-down", "the object store resets all connections", Store, store::Spoil::of(store::How::Down);
    "store-slow", "the object store answers slowly", Store, store::Spoil::of(store::How::Slow);
    "store-replies-lost", "the object store executes requests, but its answers are lost", Store,
        store::Spoil::of(store::How::RepliesLost);
    "store-wrong-bytes", "data is damaged on its way to and from the object store", Store,
        store::Spoil::of(store::How::WrongBytes);
    "store-loses", "the object store acknowledges objects, but does not keep them", LosingStore,
        store::Spoil::of(store::How::Loses);
    "store-data-away", "the object store fails for its objects, and still answers for missing names", Store,
        Partial::of_any_request(Fault::DataAway);
    "store-throttles", "the object store answers some requests with SlowDown", Store,
        Partial::of_any_request(Fault::SLOW_DOWN);
    "store-token-expired", "the object store calls the credentials of some requests expired", Store,
        Partial::of_any_request(Fault::EXPIRED_TOKEN);
    "store-clock-skew", "the object store refuses the time of some requests", Store,
        Partial::of_any_request(Fault::CLOCK_SKEW);
    "store-denies", "the object store denies some requests for a moment", Store,
        Partial::of_any_request(Fault::DENIED);
    "store-refuses-puts", "the object store refuses some puts with 412, although their names are free", Store,
        Partial::of_puts(Fault::BREAKS_RULE);
    "store-holds-puts", "some puts get no answer, and reach the object store late", Store,
        Partial::of_puts(Fault::Held);
    "group-kill", "kill -9 of a member of the cache group", Client, group::Spoil::of(group::How::Kill);
    "group-pause", "SIGSTOP of a member of the cache group", Client, group::Spoil::of(group::How::Pause);
    "group-damage", "bits flip in the blocks on the disk of a member of the cache group", Client,
        group::Spoil::of(group::How::Damage);
    "disk-hangs", "writes and syncs hang on the disk of a node", Torn, hung_disk::HungDisk::of(Hang::Writes);
    "disk-reads-hang", "reads hang on the disk of a node that has little in memory", Torn,
        hung_disk::HungDisk::of(Hang::Reads);
    "log-blocks", "nobody reads the log of a node", Node, logs::OfNode::default();
    "log-blocks-mounts", "nobody reads the logs of the mounts, and the leader changes", Node, logs::OfMounts;
    "large-packets", "the link of a node drops packets of more than 1400 bytes", Network,
        network::Cut::of(network::Shape::LargePackets);
    "dns-slow", "the name server answers after up to 4 s, and the leader is killed", Node,
        names::Spoil::of(names::How::Slow);
    "dns-dead", "the name server is silent or fails, and the leader is killed", Node, names::Spoil::of(names::How::Dead);
    "dns-wrong", "the name server adds stale addresses or denies the names, and the leader is killed", Node,
        names::Spoil::of(names::How::Wrong);
}

/// # Errors
/// An unknown name.
pub(crate) fn by_name(name: &str) -> Result<&'static Kind, String> {
    ALL.iter().find(|kind| kind.name == name).ok_or_else(|| {
        let known: Vec<_> = ALL.iter().map(|kind| kind.name).collect();
        format!("unknown fault {name:?}; use none, or some of {}", known.join(", "))
    })
}

/// One or more faults that begin and end together.
pub struct Together(Vec<(&'static Kind, Box<dyn Nemesis>)>);

impl Together {
    pub fn new(mut kinds: Vec<&'static Kind>) -> Together {
        kinds.sort_by_key(|kind| kind.family);
        Together(kinds.into_iter().map(|kind| (kind, (kind.make)())).collect())
    }

    /// Their names, joined with `+`.
    pub fn name(&self) -> String {
        self.0.iter().map(|(kind, _)| kind.name).collect::<Vec<_>>().join("+")
    }
}

/// Tries again for a while, since there may be no leader for a moment.
fn begin_soon(nemesis: &mut dyn Nemesis, world: &World, dice: &mut StdRng) -> Result<Value, String> {
    let start = Instant::now();
    loop {
        match nemesis.begin(world, dice) {
            Err(_) if start.elapsed() < BEGINS_WITHIN => std::thread::sleep(Duration::from_millis(50)),
            begun => return begun,
        }
    }
}

impl Nemesis for Together {
    /// Leaves out faults that are impossible beside the others, and says so in the result.
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        let (mut chosen, mut begun, mut last) = (Map::new(), Vec::new(), String::new());
        for (kind, mut nemesis) in self.0.drain(..) {
            match begin_soon(nemesis.as_mut(), world, dice) {
                Ok(what) => {
                    chosen.insert(kind.name.to_owned(), what);
                    begun.push((kind, nemesis));
                }
                Err(why) => {
                    chosen.insert(kind.name.to_owned(), json!({"left out": why}));
                    last = why;
                }
            }
        }
        self.0 = begun;
        if self.0.is_empty() { Err(last) } else { Ok(Value::Object(chosen)) }
    }

    fn again(&mut self, world: &World) {
        self.0.iter_mut().for_each(|(_, nemesis)| nemesis.again(world));
    }

    fn look(&mut self, world: &World) -> Bite {
        let bites: Vec<_> = self.0.iter_mut().map(|(kind, nemesis)| (kind.name, nemesis.look(world))).collect();
        // One effect suffices, since faults can hide each other: nobody uses the store while most nodes are down.
        let bit = bites.iter().any(|(_, bite)| bite.bit);
        let told = |bite: Bite| json!({"bit": bite.bit, "evidence": bite.evidence});
        Bite { bit, evidence: bites.into_iter().map(|(name, bite)| (name.to_owned(), told(bite))).collect() }
    }

    /// Lasts as long as the fault that needs the most time.
    fn seconds(&self) -> Range<f64> {
        let all = self.0.iter().map(|(_, nemesis)| nemesis.seconds());
        all.reduce(|a, b| a.start.max(b.start)..a.end.max(b.end)).unwrap_or(0.0..1.0)
    }

    fn end(&mut self, world: &World) {
        self.0.iter_mut().for_each(|(_, nemesis)| nemesis.end(world));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checker::calls::{COSTS, SICK};

    #[test]
    fn what_a_fault_may_cost_is_said_of_faults_that_there_are() {
        let faults = COSTS.iter().map(|(fault, _)| fault).chain(SICK.iter().map(|(fault, _)| fault));
        let unknown: Vec<_> = faults.filter_map(|fault| by_name(fault).err()).collect();
        assert!(unknown.is_empty(), "{unknown:?}");
    }

    #[test]
    fn a_client_comes_back_when_all_else_is_healed() {
        let families: Vec<_> = Together::new(ALL.iter().collect()).0.iter().map(|(kind, _)| kind.family).collect();
        let first_client = families.iter().position(|family| *family == Family::Client).expect("there is one");
        assert!(families[first_client..].iter().all(|family| *family == Family::Client), "{families:?}");
    }
}

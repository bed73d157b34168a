//! A run: workloads use a cluster of real processes while faults are injected one after the other. Then all nodes must
//! serve again with equal and sound states, the workloads read everything a last time, and the checkers judge the
//! histories. A fault without effect fails the run.

mod lateness;
pub(crate) mod levels;
mod logs;
mod provision;
pub(crate) mod recorder;
mod sandbox;
pub(crate) mod setup;
pub(crate) mod world;

use crate::checker::after_run::SOUND;
use crate::checker::suite;
use crate::checker::{Verdict, calls, close_to_open};
use crate::history::{History, Kind};
use crate::nemesis::{self, Bite, Nemesis, Together};
use crate::workload::{self, Scene, Workload, mapped};
use holdfast_proto::bugs::Bug;
use lateness::Lateness;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use recorder::Recorder;
use sandbox::Sandbox;
use serde_json::{Map, Value, json};
use setup::Setup;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use world::World;

/// Pause after a fault was healed, seconds.
const CALM_S: std::ops::Range<f64> = 1.5..3.0;
/// Before the first fault, so that there is data to lose. Also the shortest time after the last one.
const QUIET: Duration = Duration::from_secs(3);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How much longer a fault lasts if nobody has met it.
const BITES_WITHIN: Duration = Duration::from_secs(10);
/// All faults are healed by then, and the holder of each lock ends with the run.
const CLIENTS_END_WITHIN: Duration = Duration::from_secs(180);

#[derive(Clone, Debug)]
pub struct Plan {
    pub workloads: Vec<String>,
    /// Names of faults. Empty: none.
    pub nemeses: Vec<String>,
    /// How long faults are injected. A fault that has begun is finished.
    pub time: Duration,
    /// How long each fault lasts. None: as long as its kind says.
    pub fault_time: Option<Duration>,
    /// The option of the volume, if its store can fail.
    pub retry_deadline_ms: Option<u64>,
    pub seed: u64,
    pub nodes: u64,
    pub clients: u64,
    pub mounts: u64,
    /// A bug that all processes have.
    pub planted: Option<Bug>,
    /// Faults of different families that are injected together.
    pub at_once: usize,
    pub setup: &'static Setup,
}

impl Plan {
    /// The command that repeats this run.
    pub(crate) fn command(&self) -> String {
        let nemeses = self.nemeses();
        let planted = self.planted.map(|bug| format!(" --planted {}", bug.name())).unwrap_or_default();
        let unusual = Some(self.setup).filter(|setup| !setup.is_usual());
        let setup = unusual.map(|setup| format!(" --setup {}", setup.name)).unwrap_or_default();
        let fault_time = self.fault_time.map(|time| format!(" --fault-time {}", time.as_secs())).unwrap_or_default();
        let deadline = self.retry_deadline_ms.map(|ms| format!(" --retry-deadline-ms {ms}")).unwrap_or_default();
        format!(
            "jepsen run --workload {} --nemesis {nemeses} --time {} --seed {} --nodes {} --clients {} --mounts {} \
             --at-once {}{planted}{setup}{fault_time}{deadline}",
            self.workloads.join(","),
            self.time.as_secs(),
            self.seed,
            self.nodes,
            self.clients,
            self.mounts,
            self.at_once
        )
    }

    /// Whether a client may lose its process or its session between an upload and the commit.
    pub(crate) fn may_leak(&self) -> bool {
        let ending = ["client-kill", "client-pause", "partition-client", "slow-link", calls::TAKE_OVER];
        self.nemeses.iter().any(|name| ending.contains(&name.as_str()))
    }

    /// The pages of mappings would be inline data, which no fault of the store or of a cache group can reach.
    fn needs_objects_for_pages(&self) -> bool {
        let has_mappings = self.workloads.iter().any(|name| [mapped::RECORDS, mapped::ROWS].contains(&name.as_str()));
        has_mappings && (self.has_fault("store-") || self.has_fault("group-"))
    }

    /// Whether the name of one of its faults begins like this.
    fn has_fault(&self, prefix: &str) -> bool {
        self.nemeses.iter().any(|name| name.starts_with(prefix))
    }

    fn workloads(&self) -> Result<Vec<Arc<dyn Workload>>, String> {
        self.workloads.iter().map(|name| workload::by_name(name)).collect()
    }

    fn kinds(&self) -> Result<Vec<&'static nemesis::Kind>, String> {
        self.nemeses.iter().map(|name| nemesis::by_name(name)).collect()
    }

    fn nemeses(&self) -> String {
        if self.nemeses.is_empty() { "none".to_owned() } else { self.nemeses.join(",") }
    }

    fn meta(&self, workload: &str) -> Map<String, Value> {
        let about = json!({
            "workload": workload,
            "nemesis": self.nemeses(),
            "seed": self.seed,
            "command": self.command(),
            close_to_open::STALE: self.setup.stale_ms,
        });
        about.as_object().cloned().unwrap_or_default()
    }
}

/// The result of one workload.
pub struct Judged {
    pub history: History,
    pub verdicts: Vec<Verdict>,
}

struct Part {
    workload: Arc<dyn Workload>,
    scene: Arc<Scene>,
}

/// Executes the plan. `say` gets each step.
///
/// # Errors
/// A name in the plan is unknown, or a client does not end. Anything else that goes wrong is a verdict.
pub fn run(plan: &Plan, say: &dyn Fn(&str)) -> Result<Vec<Judged>, String> {
    round(plan, &start(plan, say)?, say)
}

pub(crate) fn start(plan: &Plan, say: &dyn Fn(&str)) -> Result<Arc<World>, String> {
    plan.workloads()?;
    plan.setup.check(&plan.workloads, &plan.nemeses)?;
    let families: Vec<_> = plan.kinds()?.iter().map(|kind| kind.family).collect();
    if let Some(bug) = plan.planted {
        holdfast_tests::process::plant(bug);
    }
    say("starting the cluster");
    Ok(Arc::new(World::start(plan, &families)))
}

/// The volume must be empty.
pub(crate) fn round(plan: &Plan, world: &Arc<World>, say: &dyn Fn(&str)) -> Result<Vec<Judged>, String> {
    let (workloads, kinds) = (plan.workloads()?, plan.kinds()?);
    let (start, stop) = (Instant::now(), Arc::new(AtomicBool::new(false)));
    let part = |workload: Arc<dyn Workload>| {
        let scene = Scene { world: world.clone(), recorder: Recorder::new(start), stop: stop.clone(), seed: plan.seed };
        Part { workload, scene: Arc::new(scene) }
    };
    let parts: Vec<_> = workloads.into_iter().map(part).collect();
    let lateness = Lateness::watch(start);
    let threads: Vec<_> = parts.iter().flat_map(spawn).collect();
    std::thread::sleep(QUIET);
    faults(plan, &kinds, world, &parts, start, say);
    await_service(&parts, start);
    stop.store(true, Ordering::Relaxed);
    say("waiting for the clients to finish");
    join(threads, &parts)?;
    say("comparing the nodes' states");
    let settled = world.settle();
    parts.iter().for_each(|part| part.workload.finish(&part.scene));
    say("checking the volume with fsck");
    let sound = world.fsck();
    let seen_of = |looked: Result<(), String>| looked.err().unwrap_or_else(|| SOUND.to_owned());
    let after = json!({"states": seen_of(settled), "fsck": seen_of(sound), calls::LATE: lateness.by_second()});
    parts.iter().map(|part| judge(plan, part, &after)).collect()
}

/// # Errors
/// A client has panicked, or hangs. The error names the calls that have not returned.
fn join(threads: Vec<JoinHandle<()>>, parts: &[Part]) -> Result<(), String> {
    let deadline = Instant::now() + CLIENTS_END_WITHIN;
    while !threads.iter().all(JoinHandle::is_finished) {
        if Instant::now() > deadline {
            holdfast_tests::stacks::record();
            let open = |part: &Part| format!("{} {:?}", part.workload.name(), part.scene.recorder.open_calls());
            let open: Vec<_> = parts.iter().map(open).collect();
            return Err(format!("clients hang after the last fault; their open calls: {}", open.join(", ")));
        }
        std::thread::sleep(LOOK_EVERY);
    }
    threads.into_iter().try_for_each(JoinHandle::join).map_err(|_| "a client's thread panicked".to_owned())
}

fn spawn(part: &Part) -> Vec<JoinHandle<()>> {
    let count = part.workload.thread_count(&part.scene.world);
    let one = |thread: u64| {
        let (workload, scene) = (part.workload.clone(), part.scene.clone());
        // Processes that the harness starts must not inherit files that a workload has open on a mount.
        holdfast_tests::process::spawn_with_own_fds(move || workload.work(&scene, thread))
    };
    (0..count).map(one).collect()
}

/// Injects all faults in random order, again and again until the time is over. Each is injected at least once.
fn faults(
    plan: &Plan,
    kinds: &[&'static nemesis::Kind],
    world: &World,
    parts: &[Part],
    start: Instant,
    say: &dyn Fn(&str),
) {
    let mut dice = StdRng::seed_from_u64(plan.seed);
    let mut id = 0;
    while !kinds.is_empty() {
        let mut round = kinds.to_vec();
        round.shuffle(&mut dice);
        while let Some(kind) = round.pop() {
            if id >= kinds.len() as u64 && start.elapsed() >= plan.time {
                return;
            }
            id += 1;
            let mut together = Together::new(choose_together(kind, kinds, plan.at_once, &mut dice));
            say(&format!("{:4} s  {}", start.elapsed().as_secs(), together.name()));
            fault(id, &mut together, plan, world, parts, &mut dice);
            std::thread::sleep(Duration::from_secs_f64(dice.random_range(CALM_S)));
        }
    }
    std::thread::sleep(plan.time.saturating_sub(start.elapsed()));
}

/// Waits until every workload got an answer again, or the time for recovery is over.
fn await_service(parts: &[Part], start: Instant) {
    let healed = start.elapsed();
    std::thread::sleep(QUIET);
    let is_late = || start.elapsed() > healed + Duration::from_millis(suite::RECOVERY_MS_MAX);
    while !is_late() && !parts.iter().all(|part| part.scene.recorder.has_served_since(healed)) {
        std::thread::sleep(LOOK_EVERY);
    }
}

/// A fault and others that are possible at the same time, up to `count` in all.
fn choose_together(
    first: &'static nemesis::Kind,
    kinds: &[&'static nemesis::Kind],
    count: usize,
    dice: &mut StdRng,
) -> Vec<&'static nemesis::Kind> {
    let mut chosen = vec![first];
    let mut others = kinds.to_vec();
    others.shuffle(dice);
    for other in others {
        if chosen.len() < count && chosen.iter().all(|one| one.family.goes_with(other.family)) {
            chosen.push(other);
        }
    }
    chosen
}

fn fault(id: u64, nemesis: &mut Together, plan: &Plan, world: &World, parts: &[Part], dice: &mut StdRng) {
    let name = nemesis.name();
    let tell = |kind: Kind, f: &str, value: Value| {
        parts.iter().for_each(|part| part.scene.recorder.nemesis(kind, f, value.clone()));
    };
    tell(Kind::Invoke, &name, json!({"id": id}));
    world.sandbox.iter().for_each(Sandbox::kill_proxy);
    match nemesis.begin(world, dice) {
        Ok(what) => {
            let usual = Duration::from_secs_f64(dice.random_range(nemesis.seconds()));
            let until = Instant::now() + plan.fault_time.unwrap_or(usual);
            while Instant::now() < until {
                nemesis.again(world);
                std::thread::sleep(LOOK_EVERY.min(until.saturating_duration_since(Instant::now())));
            }
            let bite = bite_of(nemesis, world);
            tell(Kind::Ok, &name, json!({"id": id, "what": what, "bit": bite.bit, "evidence": bite.evidence}));
            tell(Kind::Invoke, "heal", json!({"id": id}));
            nemesis.end(world);
        }
        Err(why) => {
            tell(Kind::Ok, &name, json!({"id": id, "bit": false, "evidence": why}));
            tell(Kind::Invoke, "heal", json!({"id": id}));
        }
    }
    // The next fault begins on a healthy cluster.
    world.cluster.wait_ready();
    world.cluster.wait_voters();
    world.sandbox.iter().for_each(Sandbox::restart_proxy);
    tell(Kind::Ok, "heal", json!({"id": id}));
}

/// On a busy machine, nobody may have met the fault yet. Then it lasts longer.
fn bite_of(nemesis: &mut Together, world: &World) -> Bite {
    let begun = Instant::now();
    loop {
        let bite = nemesis.look(world);
        if bite.bit || begun.elapsed() > BITES_WITHIN {
            return bite;
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// `after`: metadata that was determined after the run.
fn judge(plan: &Plan, part: &Part, after: &Value) -> Result<Judged, String> {
    let mut meta = plan.meta(part.workload.name());
    meta.extend(after.as_object().cloned().unwrap_or_default());
    let history = part.scene.recorder.history(meta);
    let verdicts = suite::judge(part.workload.name(), &history)?;
    Ok(Judged { history, verdicts })
}

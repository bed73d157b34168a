//! Disasters at random moments. Each restored volume must be a state of the writer's model, no older than the last
//! `replica wait`, and pass `fsck --deep`. HOLDFAST_SEEDS runs begin at HOLDFAST_SEED. Timing is not repeated.

use crate::small_cluster;
use holdfast_tests::cluster::Cluster;
use holdfast_tests::files::files_below;
use holdfast_tests::files::write_key;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, Leftover, env_number};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Child;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

/// The kernel passes a write of whole pages on in one piece.
const PAGE: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Disaster {
    CopierDies,
    /// While the copier and the writer go on.
    BucketIsEmptied,
    NodeDies,
    /// Home is only believed to be lost.
    FalseAlarm,
}

/// The digest of each file, after each step. A state is noted before its step begins.
type History = Mutex<Vec<BTreeMap<String, u64>>>;

fn digest(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}

/// Changes the files in `d`, each step in one commit, for as long as somebody else has the history.
fn write(top: &Path, seed: u64, history: &Arc<History>) -> io::Result<()> {
    let (mut random, mut files) = (StdRng::seed_from_u64(seed), BTreeMap::<String, Vec<u8>>::new());
    while Arc::strong_count(history) > 1 {
        let name = random.random_range(0..12).to_string();
        let (path, mut bytes) = (top.join("d").join(&name), vec![0; PAGE * random.random_range(1..30)]);
        bytes.chunks_mut(PAGE).for_each(|page| random.fill_bytes(&mut page[..PAGE / 8]));
        let note = |content: Option<&[u8]>| {
            let mut state = history.lock().last().cloned().expect("a state");
            state.remove(&name);
            state.extend(content.map(|content| (name.clone(), digest(content))));
            history.lock().push(state);
        };
        match (files.remove(&name), random.random_range(0..6)) {
            (Some(_), 0) => {
                note(None);
                fs::remove_file(path)?;
            }
            (Some(mut content), 1..4) => {
                let at = PAGE * random.random_range(0..=content.len() / PAGE);
                content.resize(content.len().max(at + bytes.len()), 0);
                content[at..at + bytes.len()].copy_from_slice(&bytes);
                note(Some(&content));
                fs::OpenOptions::new().write(true).open(path)?.write_all_at(&bytes, at as u64)?;
                files.insert(name, content);
            }
            (_, kind) => {
                // A copy shares the slices of its source.
                match files.iter().next().filter(|_| kind == 5) {
                    Some((source, content)) => {
                        fs::copy(top.join("d").join(source), top.join("new"))?;
                        bytes.clone_from(content);
                    }
                    None => fs::write(top.join("new"), &bytes)?,
                }
                note(Some(&bytes));
                fs::rename(top.join("new"), path)?;
                files.insert(name, bytes);
            }
        }
        fs::File::open(top.join("d"))?.sync_all()?;
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}

struct Copier(Child);

impl Copier {
    fn start(meta: &str, dir: &Path) -> Copier {
        let mut command = process::command("holdfast");
        // The limit keeps objects on their way at most moments.
        command.args(["backup", meta, "--follow", "--replica", "far", "--upload-limit", "3M"]);
        process::log_to(&mut command, &dir.join("copier.log"));
        let child = process::spawn(command).expect("starts");
        process::register(Leftover::Process(child.id()));
        Copier(child)
    }
}

impl Drop for Copier {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
        process::unregister(&Leftover::Process(self.0.id()));
    }
}

fn words(text: &str) -> Vec<&str> {
    text.split_whitespace().collect()
}

fn survive(home: &Cluster, far: &Cluster, seed: u64) {
    use Disaster::*;
    let disaster = [BucketIsEmptied, FalseAlarm, CopierDies, NodeDies][seed as usize % 4];
    let (mut random, dir, name) = (StdRng::seed_from_u64(seed), process::scratch_dir("disaster"), format!("v{seed}"));
    let (old, new, top) = (home.meta(&name), far.meta(&name), dir.display());
    let run = |line: String| home.holdfast(&words(&line)).ok(&format!("HOLDFAST_SEED={seed}: {line}")).stdout;
    write_key(dir.join("key"), run("cert sealing-key".to_owned()));
    let mut pick = |all: &[&str]| all.choose(&mut random).expect("some").replace("DIR", &top.to_string());
    let (key, store) = (pick(&["", "--encrypt-key DIR/key"]), format!("--storage file --no-sync --bucket {top}"));
    let format = format!("--compress {} --inline-max {}", pick(&["none", "lz4"]), pick(&["0", "32KiB"]));
    let flags = pick(&["", "", "--writeback --cache-dir DIR/cache --stage-size 64MiB --free-space-ratio 0.001"]);
    run(format!("format {old} {store}/home --block-size 64KiB --trash-days 0 {format} {key}"));
    run(format!("replica add {old} far {store}/far"));
    let mount = Mount::start_with(&old, &words(&format!("--settle-eagerly {flags} {key}")));
    fs::create_dir(mount.path("d")).and_then(|()| fs::File::open(&mount.dir)?.sync_all()).expect("makes");
    let history = Arc::new(History::new(vec![BTreeMap::new()]));
    let (point, shared) = (mount.dir.clone(), history.clone());
    let writer = process::spawn_with_own_fds(move || write(&point, seed, &shared));
    let (mut copier, restarts) = (Copier::start(&old, &dir), random.random_range(0..3));
    let mut pause = || std::thread::sleep(Duration::from_millis(random.random_range(0..1500)));
    process::wait_for("a history", || (history.lock().len() > 20).then_some(()));
    pause();
    let awaited = history.lock().len().saturating_sub(2);
    run(format!("replica wait {old} far"));
    for restart in 0..restarts {
        pause();
        drop(copier);
        if restart == 1 {
            run(format!("backup {old} --replica far --keep 1"));
        }
        copier = Copier::start(&old, &dir);
    }
    pause();
    match disaster {
        CopierDies => copier.0.kill().expect("kills"),
        NodeDies => home.kill(1),
        FalseAlarm => {}
        BucketIsEmptied => {
            let is_block = |path: &&std::path::PathBuf| path.iter().any(|part| part == "chunks");
            files_below(&dir.join("home")).iter().filter(is_block).for_each(|path| drop(fs::remove_file(path)));
            pause();
        }
    }
    run(format!("restore {new} {store}/far --yes {key}"));
    if disaster == FalseAlarm {
        let objects = files_below(&dir.join("far")).len();
        assert_eq!(process::wait_for("the copier's end", || copier.0.try_wait().expect("waits")).code(), Some(1));
        assert_eq!(files_below(&dir.join("far")).len(), objects, "the copier has written after the restore");
    } else if disaster == NodeDies {
        home.bring_back(&[1]);
    }
    let states = history.lock().clone();
    drop(history);
    let written = writer.join().expect("the writer ends");
    assert!(written.is_ok() || matches!(disaster, BucketIsEmptied | NodeDies), "HOLDFAST_SEED={seed}: {written:?}");
    let found = checked_state(&new, &words(&key));
    let step = states.iter().rposition(|state| *state == found);
    let outcome =
        format!("HOLDFAST_SEED={seed} {disaster:?}: step {step:?} of {}, awaited {awaited}", states.len() - 1);
    assert!(step >= Some(awaited), "{outcome}");
    process::report(&outcome);
    drop((copier, mount));
    fs::remove_dir_all(dir).expect("removes");
}

/// `key`: the flag with its value, or nothing.
fn checked_state(meta: &str, key: &[&str]) -> BTreeMap<String, u64> {
    let mut fsck = process::command("holdfast");
    fsck.args(["fsck", meta, "--deep"]).envs(key.last().map(|file| ("HOLDFAST_ENCRYPT_KEY", file)));
    process::run(fsck).ok(&format!("fsck of {meta}"));
    let mount = Mount::start_with(meta, key);
    let entries = fs::read_dir(mount.path("d")).expect("lists").map(|entry| entry.expect("an entry"));
    entries.map(|it| (it.file_name().display().to_string(), digest(&fs::read(it.path()).expect("reads")))).collect()
}

#[test]
fn each_restore_is_a_prefix_of_the_history() {
    let (home, far, first) = (small_cluster(), small_cluster(), env_number("HOLDFAST_SEED", 0));
    (first..first + env_number("HOLDFAST_SEEDS", 3)).for_each(|seed| survive(&home, &far, seed));
}

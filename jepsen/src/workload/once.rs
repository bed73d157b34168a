//! Once: only one thread creates, renames and removes each name, so a refusal shows that an operation happened twice.
//! The link count of a directory counts the directories created in it.

use super::{Scene, Workload, about, attempt, places_count};
use crate::run::recorder::{ClientLog, Done};
use crate::run::world::{Mounted, World, dir, ending_of_call, mutate, query};
use holdfast_meta::MetaClient;
use holdfast_proto::pb;
use rand::RngExt;
use serde_json::json;
use std::fs::{self, OpenOptions};
use std::path::Path;
use std::time::Duration;

const DIR: &str = "once";
const COUNTER: &str = "counter";
const PAUSE: Duration = Duration::from_millis(15);
/// One round in so many reads the counter.
const LOOKS: u32 = 4;

pub struct Once;

fn owned(path: &str) -> serde_json::Value {
    json!({"path": path, "once": true})
}

fn incr() -> serde_json::Value {
    json!({"counter": COUNTER, "by": 1, "once": true})
}

impl Workload for Once {
    fn name(&self) -> &'static str {
        "once"
    }

    fn thread_count(&self, world: &World) -> u64 {
        places_count(world)
    }

    fn work(&self, scene: &Scene, thread: u64) {
        scene.at_place(
            thread,
            async |client| direct(scene, thread, client).await,
            |mount| mounted(scene, thread, mount),
        );
    }

    fn finish(&self, scene: &Scene) {
        let mut log = scene.recorder.client_log();
        let mount = scene.world.cold();
        log.record("count", json!({"counter": COUNTER}), || {
            // Counts the entries, and not the links.
            match fs::read_dir(mount.dir.join(COUNTER)) {
                Ok(entries) => Done::Ok(json!({"value": entries.count()})),
                Err(error) => ending_of_call(&error),
            }
        });
    }
}

async fn direct(scene: &Scene, thread: u64, client: &MetaClient) {
    let (mut dice, mut log) = (scene.dice(thread), scene.recorder.client_log());
    let (home, counter) = loop {
        if let (Some(home), Some(counter)) = (dir(client, DIR).await, dir(client, COUNTER).await) {
            break (home, counter);
        }
        if !scene.goes_on() {
            return;
        }
    };
    let mut number = 0;
    while scene.goes_on() {
        number += 1;
        round(&mut log, client, home, counter, &format!("{thread}-{number}")).await;
        if dice.random_ratio(1, LOOKS) {
            log.invoke("count", json!({"counter": COUNTER}));
            let links = |reply: pb::EntryReply| {
                // A directory has two more links: "." and its own name.
                json!({"value": reply.attr.unwrap_or_default().nlink.saturating_sub(2)})
            };
            let (done, log_index) = query(client, pb::GetattrQuery { ino: counter }, links).await;
            log.end(done, log_index);
        }
        tokio::time::sleep(about(PAUSE, &mut dice)).await;
    }
}

/// Each step runs only if the one before is known to have succeeded.
async fn round(log: &mut ClientLog, client: &MetaClient, home: u64, counter: u64, name: &str) {
    let bytes = |text: String| bytes::Bytes::from(text);
    log.invoke("incr", incr());
    let op = pb::MkdirOp { parent: counter, name: bytes(name.to_owned()), mode: 0o755, umask: 0 };
    let (done, log_index) = mutate(client, op, |_| json!({})).await;
    log.end(done, log_index);
    let (from, to) = (format!("{name}-a"), format!("{name}-b"));
    log.invoke("create", owned(&from));
    let op = pb::CreateOp { parent: home, name: bytes(from.clone()), mode: 0o644, exclusive: true, umask: 0 };
    if !end(log, mutate(client, op, |_| json!({})).await) {
        return;
    }
    log.invoke("rename", owned(&from));
    let (name, new_name) = (bytes(from), bytes(to.clone()));
    let op =
        pb::RenameOp { parent: home, name, new_parent: home, new_name: new_name.clone(), flags: 0, condition: None };
    if !end(log, mutate(client, op, |_| json!({})).await) {
        return;
    }
    log.invoke("unlink", owned(&to));
    end(log, mutate(client, pb::UnlinkOp { parent: home, name: new_name, ..Default::default() }, |_| json!({})).await);
}

/// Whether it succeeded.
fn end(log: &mut ClientLog, (done, log_index): (Done, Option<u64>)) -> bool {
    let is_done = matches!(done, Done::Ok(_));
    log.end(done, log_index);
    is_done
}

fn mounted(scene: &Scene, thread: u64, mount: &Mounted) {
    let (mut dice, mut log) = (scene.dice(thread), scene.recorder.client_log());
    let (home, counter) = (scene.home(mount, DIR), scene.home(mount, COUNTER));
    let mut number = 0;
    while scene.goes_on() {
        scene.pause(about(PAUSE, &mut dice));
        let _in_use = mount.in_use();
        number += 1;
        let name = format!("{thread}-{number}");
        let (from, to) = (home.join(format!("{name}-a")), home.join(format!("{name}-b")));
        attempt(&mut log, "incr", incr(), || fs::create_dir(counter.join(&name)));
        let made = |path: &Path| OpenOptions::new().write(true).create_new(true).open(path).map(drop);
        let path = |path: &Path| owned(&path.file_name().unwrap_or_default().to_string_lossy());
        let _ = attempt(&mut log, "create", path(&from), || made(&from))
            .and_then(|()| attempt(&mut log, "rename", path(&from), || fs::rename(&from, &to)))
            .and_then(|()| attempt(&mut log, "unlink", path(&to), || fs::remove_file(&to)));
    }
}

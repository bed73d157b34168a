//! Listings that come from the change log alone. Checkers judge them as they do any other listing, and a name that the
//! log has made twice is in them twice.

use super::Scene;
use crate::run::recorder::Done;
use crate::run::world::ending;
use holdfast_common::error::ClientError;
use holdfast_meta::MetaClient;
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, ChangeKind};
use serde_json::Value;
use std::collections::BTreeMap;

/// Records the listing of all paths below a directory of the mounts. A volume without a log gets none.
pub(crate) fn record(
    scene: &Scene,
    f: &str,
    input: Value,
    dir: &str,
    output: impl FnOnce(Vec<String>) -> Value + Send,
) {
    let dir = &scene.world.setup.path_in_volume(dir);
    let work = || {
        scene.world.with_client(0, async |client| {
            let mut log = scene.recorder.client_log();
            if client.query(&pb::Creds::default(), pb::ChangesQuery::default()).await != Err(FsErrno::NoData.into()) {
                log.invoke(f, input);
                log.end(paths(&client, dir).await.map_or_else(ending, |paths| Done::Ok(output(paths))), None);
            }
        })
    };
    // It enters the network of a client.
    std::thread::scope(|scope| _ = scope.spawn(work));
}

async fn paths(client: &MetaClient, dir: &str) -> Result<Vec<String>, ClientError> {
    let mut ask = pb::ChangesQuery { from_oldest: true, below: dir.to_owned().into(), ..Default::default() };
    let mut counts = BTreeMap::<String, i64>::new();
    loop {
        let reply = client.query(&pb::Creds::default(), ask.clone()).await?.reply;
        for change in reply.changes {
            let gain = match change.kind() {
                ChangeKind::Created | ChangeKind::Renamed => 1,
                ChangeKind::Removed => -1,
                _ => 0,
            };
            for (at, gain) in [(change.at, gain), (change.from, -1)] {
                let path = at.and_then(|at| Some(String::from_utf8_lossy(at.path.get(dir.len() + 1..)?).into_owned()));
                path.into_iter().for_each(|path| *counts.entry(path).or_default() += gain);
            }
        }
        ask.after = reply.reached;
        if reply.is_end {
            return Ok(counts
                .into_iter()
                .flat_map(|(path, count)| vec![path; count.unsigned_abs() as usize])
                .collect());
        }
    }
}

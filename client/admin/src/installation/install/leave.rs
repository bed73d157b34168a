//! `leave`: takes this machine out of its cluster. Its configuration and metadata are put aside, and never deleted.

use super::attach::detach;
use super::cluster::{leader, members, recorded_key, remove_member};
use super::{Layout, Units, Work, files, refuse, summary};
use crate::installation::authority;
use crate::installation::setup::make_dir;
use crate::{Operator, machines, time};
use holdfast_common::error::{ClientError, Context};
use holdfast_proto::pb::MachineChange;
use std::path::Path;
use std::time::{Duration, Instant};

const REVOCATION_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(500);
/// The directories with what was put aside have this name, and a time.
const ASIDE: &str = "left-";
/// The operator's own files stay, such as the keys of volumes.
const OWN_FILES: [&str; 10] = [
    "setup",
    "secrets.key",
    "secrets.key.default",
    "node.key",
    "node.pem",
    "client.key",
    "client.pem",
    "ca.pem",
    "metad.toml",
    "client.env",
];

/// `is_forced`: the cluster is not asked, because it is gone or refuses this machine.
pub fn leave<'a>(
    layout: &'a Layout,
    is_forced: bool,
    units: &'a mut dyn Units,
    operator: &'a dyn Operator,
) -> Work<'a> {
    Box::pin(async move {
        let _lock = layout.lock()?;
        let member = if is_forced { None } else { own_member(layout).await? };
        for unit in units.matching("holdfast@*.service")? {
            let volume = unit.trim_start_matches("holdfast@").trim_end_matches(".service");
            match detach(layout, volume, units) {
                Err(error) if is_forced => {
                    operator.remark(&format!("warning: {error}"));
                    detach(layout, volume, units)?
                }
                detached => detached?,
            };
        }
        units.remove("holdfast-*.timer")?;
        units.remove("holdfast-*.service")?;
        if let Some(id) = member {
            let leader = remove_member(&layout.cluster()?, id).await?;
            operator.tell(&format!("Node {id} is removed. {}", summary::availability(&leader)));
        }
        units.remove("metad.service")?;
        if is_forced || !revoke_own_key(layout).await? {
            operator.remark("note: this has not revoked the machine's key: `holdfast invite --revoke` on a node does");
        }
        if layout.has_authority() {
            operator.remark(
                "warning: this machine had the authority: put its directory `setup` into /etc/holdfast of a node",
            );
        }
        put_aside(&layout.metadata, |name| !name.starts_with(ASIDE) && name != "lost+found", operator)?;
        put_aside(&layout.config, |name| OWN_FILES.contains(&name), operator)
    })
}

/// The id of this machine among the members. Fails if the others cannot go on without it.
async fn own_member(layout: &Layout) -> Result<Option<u64>, ClientError> {
    let asked = async { leader(&layout.cluster()?).await }.await;
    let advice = "if the cluster is gone, or has revoked this machine, add --force";
    let leader = asked.or_else(|error| refuse(format!("nothing was changed: {error}; {advice}")))?;
    if !layout.node_config().exists() {
        return Ok(None);
    }
    let (own, _) = layout.nodes()?;
    // Nodes that have joined later must be in the list when this one stops.
    layout.set_nodes(&members(&leader)?, None)?;
    let others: Vec<_> = leader.members.iter().filter(|member| member.voter && member.id != own.id).collect();
    if 2 * others.iter().filter(|member| member.answers).count() <= others.len() {
        return refuse(
            "nothing was changed: the cluster has no quorum without this node: add or repair others first".to_owned(),
        );
    }
    Ok(leader.members.iter().any(|member| member.id == own.id && member.addr == own.addr).then_some(own.id))
}

/// Returns false for a key that was not invited, because many machines may share that.
async fn revoke_own_key(layout: &Layout) -> Result<bool, ClientError> {
    let config = layout.cluster()?;
    if recorded_key(&config, &authority::read(&layout.certificate_file()?)?).await?.is_none() {
        return Ok(false);
    }
    machines::change(&config, machines::own_op(MachineChange::Leave)).await?;
    // The leader revokes the key a few seconds after its reply.
    let began = Instant::now();
    while leader(&config).await.is_ok() {
        if began.elapsed() > REVOCATION_TIMEOUT {
            return Ok(false);
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(true)
}

/// Moves entries into a subdirectory, because `dir` may be a filesystem of its own.
fn put_aside(dir: &Path, is_own: fn(&str) -> bool, operator: &dyn Operator) -> Result<(), ClientError> {
    if !dir.exists() {
        return Ok(());
    }
    let entries = dir.read_dir().and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut entries = entries.context(dir.display())?;
    entries.retain(|entry| is_own(&entry.file_name().to_string_lossy()));
    if entries.is_empty() {
        return Ok(());
    }
    let aside = dir.join(format!("{ASIDE}{}", time::now()));
    make_dir(&aside)?;
    for entry in entries {
        std::fs::rename(entry.path(), aside.join(entry.file_name())).context(entry.path().display())?;
    }
    operator.tell(&format!("The old files are in {}.", aside.display()));
    files::sync_dir(dir)
}

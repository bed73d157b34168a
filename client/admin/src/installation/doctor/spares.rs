//! Pure: finds the keys that a cluster of several nodes would lose with one machine. Each upkeep process tells the
//! cluster which keys its machine has.

use crate::history::backup::policy::FORGOTTEN;
use holdfast_daemon::status::findings::{Finding, Kind, Severity};
use holdfast_proto::checks::LEASE_S;
use holdfast_proto::pb;

fn machines(status: &pb::VolumeStatusReply, now: i64) -> Vec<&pb::UpkeepMachine> {
    let recorded = status.upkeep.iter().flat_map(|upkeep| &upkeep.machines);
    recorded.filter(|machine| now - machine.offered < LEASE_S).collect()
}

/// Only for clusters of `init`. An installation by hand keeps its authority off the nodes.
pub(super) fn of_authority(status: &pb::VolumeStatusReply, now: i64) -> Option<Finding> {
    let machines = machines(status, now);
    let problem = match machines.iter().filter(|machine| machine.has_authority).collect::<Vec<_>>()[..] {
        [] if !machines.is_empty() => "no node with upkeep has the authority, so no certificate is renewed".to_owned(),
        [only] => format!("only {} has the authority, so invitations and renewals end with it", only.host),
        _ => return None,
    };
    let remedy = "copy /etc/holdfast/setup to two nodes that run holdfast-upkeep (docs/operate/install.md)";
    Some(Finding::new(Kind::OneAuthority, Severity::AvailabilityAtRisk, problem, remedy))
}

pub(super) fn of_backup_key(status: &pb::VolumeStatusReply, now: i64) -> Option<Finding> {
    let pb::VolumeSettings { id, name, backup_key, .. } = status.settings.as_ref()?;
    backup_key.filter(|key| *key != FORGOTTEN)?;
    let mut holders = machines(status, now);
    holders.retain(|machine| !machine.keyless_volumes.contains(id));
    let [only] = holders[..] else { return None };
    let problem = format!("only {} has the backup key of volume {name:?}, so its backups end with it", only.host);
    let remedy = format!(
        "copy the key to another node with holdfast-upkeep, and run `holdfast attach {name} --no-mount --key-file FILE` \
         there"
    );
    Some(Finding::new(Kind::OneBackupKey, Severity::DataAtRisk, problem, remedy).about(name))
}

//! Tells the operator where the files are, which losses they survive, and what to keep elsewhere.

use super::keys::{Keys, Kind};
use super::{Layout, bucket};
use crate::volume::storage::reach::directory;
use holdfast_proto::pb;

pub(crate) const NEW_ADDRESS: &str = "to change that, restore the volume on a new installation with `holdfast init --restore \
                               --advertise HOST` (\"Another address\" in docs/operate/nodes.md)";
pub(crate) const WAITS_FOR_PEERS: &str = "the node has no metadata, and waits for the other nodes; if they are lost too, follow \
                                   \"All machines are lost\" in docs/operate/failures.md";

pub fn mounted(layout: &Layout, volume: &str) -> String {
    let when = if layout.is_system() { "now and at each boot" } else { "until you press Ctrl-C" };
    format!("Volume {volume} is mounted on {}, {when}.", layout.mount_point(volume).display())
}

pub(crate) fn voters_count(node: &pb::NodeStatus) -> usize {
    node.members.iter().filter(|member| member.voter).count()
}

pub fn availability(node: &pb::NodeStatus) -> String {
    let voters_count = voters_count(node);
    match voters_count.saturating_sub(1) / 2 {
        0 if voters_count == 2 => "Work stops while either of the two nodes is down. A third changes that.".to_owned(),
        0 if node.members.len() > 1 => "Work stops while the first node is down. A third node changes that.".to_owned(),
        0 => format!(
            "Work stops while the node at {} is down. To change that, add two with `holdfast invite`.",
            node.addr
        ),
        spare => format!("The cluster has {voters_count} voters, and goes on without any {spare} of them."),
    }
}

pub(crate) fn of_volume(
    layout: &Layout,
    node: &pb::NodeStatus,
    volume: &pb::VolumeSettings,
    keys: &Keys,
) -> Vec<String> {
    let storage = volume.storage.clone().unwrap_or_default();
    let mut lines = vec![mounted(layout, &volume.name)];
    lines.push(format!(
        "Its data and backups are in {}, and its metadata in {}.",
        storage.url,
        layout.metadata.display()
    ));
    lines.push(match volume.trash_days {
        0 => "It has no trash. `holdfast mount --at` shows earlier states.".to_owned(),
        days => format!("Removed files stay in .trash for {days} days. `holdfast mount --at` shows earlier states."),
    });
    let name = &volume.name;
    if layout.is_system() {
        lines.push(format!(
            "For yesterday's files in .snapshots: holdfast config {name} --snapshot-every 1d --snapshot-keep 7"
        ));
        lines.push(format!(
            "To give a user a directory: install -d -o USER {}/USER",
            layout.mount_point(name).display()
        ));
    }
    lines.extend(self::keys(volume, keys));
    if node.members.len() > 1 {
        lines.push(format!("To mount it on another machine, run there: holdfast attach {name}"));
        lines.push(format!("A client first needs a grant: holdfast access grant {name} CLIENT"));
        if Kind::Backup.fingerprint(volume).is_some() {
            lines.push(format!(
                "Only nodes with the backup key make its backups. Copy that to the others, and run there: holdfast \
                 attach {name} --no-mount --key-file FILE"
            ));
        }
    }
    if bucket::is_local(layout, &storage) {
        lines.push(
            "Warning: the only copy is on this machine. If its disk is lost, so are all files and backups.".into(),
        );
    } else if directory(&storage).is_some() {
        lines.push("Warning: if the disk of that bucket is lost, so are all files and backups.".into());
    } else {
        lines.push("If this machine is lost, `holdfast init --restore` brings back all but the last seconds.".into());
        lines.push("Keep elsewhere, and secret: the bucket's URL and credentials.".to_owned());
    }
    lines
}

pub fn keys(volume: &pb::VolumeSettings, keys: &Keys) -> Vec<String> {
    let describe = |kind: Kind| {
        let key = format!("the {} of volume {}", kind.name(), volume.name);
        match keys.find(volume, kind) {
            Ok(file) => file.map(|file| format!("Keep elsewhere, and secret: {} ({key}).", file.display())),
            Err(_) => Some(format!("This machine lacks {key}.")),
        }
    };
    [Kind::Data, Kind::Backup].into_iter().filter_map(describe).collect()
}

pub(crate) fn of_machine(layout: &Layout, node: &pb::NodeStatus) -> Vec<String> {
    if !layout.is_system() {
        return vec![format!("For other commands: export HOLDFAST_ENV_FILE=\"{}\"", layout.client_config().display())];
    }
    vec![
        format!("Keep elsewhere, and secret: {} (it signs invitations).", layout.setup().display()),
        availability(node),
    ]
}

//! Pure: tells the operator where the files are, which losses they survive, and what to keep elsewhere.

use super::options::KeyFiles;
use super::{Layout, bucket};
use crate::storage::reach::directory;
use holdfast_proto::pb;

pub const NEW_ADDRESS: &str = "to change that, restore the volume on a new installation with `holdfast init --restore \
                               --advertise HOST` (\"Another address\" in docs/operate/install.md)";
pub const WAITS_FOR_PEERS: &str = "the node has no metadata, and waits for the other nodes; if they are lost too, follow \
                                   \"When all machines are lost\" in docs/operate/install.md";

pub fn mounted(layout: &Layout, volume: &str) -> String {
    let when = if layout.is_system() { "now and at each boot" } else { "until you press Ctrl-C" };
    format!("Volume {volume} is mounted on {}, {when}.", layout.mount_point(volume).display())
}

pub fn voters_count(node: &pb::NodeStatus) -> usize {
    node.members.iter().filter(|member| member.voter).count()
}

pub fn availability(node: &pb::NodeStatus) -> String {
    let voters_count = voters_count(node);
    match voters_count.saturating_sub(1) / 2 {
        0 if node.members.len() > 1 => "Work stops while the first node is down. A third node changes that.".to_owned(),
        0 => format!(
            "Work stops while the node at {} is down. To change that, add two with `holdfast invite`.",
            node.addr
        ),
        spare => format!("The cluster has {voters_count} voters, and goes on without any {spare} of them."),
    }
}

pub fn of_init(layout: &Layout, node: &pb::NodeStatus, volume: &pb::VolumeSettings, keys: &KeyFiles) -> Vec<String> {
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
    let mut kept: Vec<String> = keys.values().cloned().collect();
    kept.dedup();
    if bucket::is_local(layout, &storage) {
        lines.push(
            "Warning: the only copy is on this machine. If its disk is lost, so are all files and backups.".into(),
        );
    } else if directory(&storage).is_some() {
        lines.push("Warning: if the disk of that bucket is lost, so are all files and backups.".into());
    } else {
        lines.push("If this machine is lost, `holdfast init --restore` brings back all but the last seconds.".into());
        kept.push("the bucket's URL and credentials".to_owned());
    }
    if layout.is_system() {
        lines.push(availability(node));
        kept.push(format!("{} (it signs invitations)", layout.setup().display()));
    }
    if !kept.is_empty() {
        lines.push(format!("Keep elsewhere, and secret: {}.", kept.join("; ")));
    }
    if !layout.is_system() {
        lines.push(format!("For other commands: export HOLDFAST_ENV_FILE=\"{}\"", layout.client_config().display()));
    }
    lines
}

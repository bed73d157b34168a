//! Pure: what takes the space of a volume.

use holdfast_proto::date::rfc3339;
use holdfast_proto::pb;
use serde::Serialize;
use serde_json::{Value, json};

#[derive(Serialize)]
pub struct Usage {
    pub measured: String,
    pub live: Part,
    pub trash: Part,
    pub snapshots: Part,
    pub history: Part,
    pub garbage: Part,
    pub users: Vec<Share>,
    pub groups: Vec<Share>,
    directories: Vec<Share>,
    trash_origin: Option<String>,
    write_origin: Option<String>,
}

#[derive(Serialize)]
pub struct Part {
    pub stored_bytes: u64,
    /// The number and the size of the files. History and garbage have no files.
    #[serde(flatten)]
    files: Option<Value>,
}

/// What one user, group or directory has.
#[derive(Serialize)]
pub struct Share {
    /// The number of the user or group.
    #[serde(skip)]
    pub id: u64,
    /// The keys that say whose share this is: `uid`, `gid` or `path`, and the names that a command adds.
    #[serde(flatten)]
    pub whose: Value,
    pub live_bytes: u64,
    pub trash_bytes: u64,
    pub snapshot_bytes: u64,
    live_inodes: u64,
}

pub fn usage(report: &pb::UsageReport) -> Usage {
    let part = |part: Option<pb::UsagePart>| {
        let pb::UsagePart { inodes, size_bytes, stored_bytes } = part.unwrap_or_default();
        Part { stored_bytes, files: Some(json!({ "inodes": inodes, "size_bytes": size_bytes })) }
    };
    let share = |share: &pb::UsageShare, whose: Value| {
        let pb::UsageShare { id, live_bytes, trash_bytes, snapshot_bytes, live_inodes, .. } = *share;
        Share { id, whose, live_bytes, trash_bytes, snapshot_bytes, live_inodes }
    };
    Usage {
        measured: rfc3339(report.time),
        live: part(report.live),
        trash: part(report.trash),
        snapshots: part(report.snapshots),
        history: Part { stored_bytes: report.history_bytes, files: None },
        garbage: Part { stored_bytes: report.garbage_bytes, files: None },
        users: report.users.iter().map(|user| share(user, json!({ "uid": user.id }))).collect(),
        groups: report.groups.iter().map(|group| share(group, json!({ "gid": group.id }))).collect(),
        directories: report.directories.iter().map(|dir| share(dir, json!({ "path": dir.path }))).collect(),
        trash_origin: Some(report.trash_origin.clone()).filter(|path| !path.is_empty()),
        write_origin: Some(report.write_origin.clone()).filter(|path| !path.is_empty()),
    }
}

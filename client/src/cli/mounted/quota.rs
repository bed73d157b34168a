//! `holdfast quota mine`: the quotas that limit the caller at a path. It asks the mount, so it needs no certificate.

use crate::cli::output::Output;
use crate::cli::owner::{group_name, user_name};
use crate::cli::volumes::quota::in_words;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::control;
use holdfast_proto::account::Account;
use holdfast_proto::pb;
use holdfast_trees::files::{failed, open_to_ask, unanswered};
use serde_json::{Value, json};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Directory or file on a mount
    #[arg(default_value = ".")]
    path: PathBuf,
    #[command(flatten)]
    output: Output,
}

/// # Errors
/// The path is on no mount, or the mount cannot tell.
pub fn run(args: &Args) -> Result<(), ClientError> {
    let path = &args.path;
    let file = open_to_ask(path).map_err(|error| failed(path, &error))?;
    let reply = control::call(&file, pb::OwnQuotasRequest {}).map_err(|error| unanswered(path, &error))?;
    let (quotas, mut lines): (Vec<_>, Vec<_>) = reply.quotas.iter().map(|quota| shown(quota, path)).unzip();
    if lines.is_empty() {
        lines.push("no quota limits you here; df shows the limit of the volume".to_owned());
    }
    args.output.result(&json!({ "quotas": quotas }), &lines.join("\n"));
    if reply.is_end { Ok(()) } else { Err(ClientError::Failed("you are in too many groups to show all".to_owned())) }
}

/// As JSON, and as a line.
fn shown(quota: &pb::Quota, path: &Path) -> (Value, String) {
    let (mut object, whose) = match Account::of(quota.ino) {
        Some(account @ Account::User(uid)) => {
            let name = user_name(uid);
            (json!({ "uid": uid, "user": name }), name.map_or(account.to_string(), |name| format!("user {name}")))
        }
        Some(account @ Account::Group(gid)) => {
            let name = group_name(gid);
            (json!({ "gid": gid, "group": name }), name.map_or(account.to_string(), |name| format!("group {name}")))
        }
        None => {
            let dir = directory_above(path, quota.ino).map(|dir| dir.to_string_lossy().into_owned());
            (json!({ "path": dir }), dir.map_or("the mounted directory".to_owned(), |dir| dir.printable().to_string()))
        }
    };
    let limits = quota.limits.unwrap_or_default();
    object["capacity_bytes"] = limits.capacity_bytes.into();
    object["inodes_max"] = limits.inodes_max.into();
    object["used_bytes"] = quota.used_bytes.into();
    object["used_inodes"] = quota.used_inodes.into();
    (object, format!("{whose}: {}", in_words(quota)))
}

/// None: it is the root of the mount, or lies above that.
fn directory_above(path: &Path, ino: u64) -> Option<PathBuf> {
    let path = path.canonicalize().ok()?;
    let device = path.metadata().ok()?.dev();
    let is_meant = |dir: &&Path| dir.metadata().is_ok_and(|found| (found.dev(), found.ino()) == (device, ino));
    path.ancestors().find(is_meant).map(Path::to_owned)
}

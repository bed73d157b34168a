//! The list of versions that `versions` and `untrash` print.

use crate::cli::owner::user_name;
use comfy_table::{ContentArrangement, Table, presets};
use holdfast_admin::time;
use holdfast_daemon::status::findings::quote_path;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_daemon::text::units::show_size;
use holdfast_proto::date::rfc3339;
use holdfast_trees::untrash::{Candidate, Request};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Tells the versions of a file apart. A program can set the mtime, so the ctime counts. Snapshots keep it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Content {
    /// Seconds since 1970, and nanoseconds.
    pub ctime: (i64, i64),
    pub size: u64,
}

pub enum Source {
    Backup,
    Snapshot,
    Trash(Candidate),
}

pub struct Version {
    /// When the file was changed, the snapshot was taken, or the name was removed. In seconds since 1970.
    pub time: i64,
    /// None: it is a directory, or is in the trash.
    pub content: Option<Content>,
    pub owner: Option<u32>,
    pub source: Source,
    pub command: String,
}

fn name_of(uid: u32) -> String {
    user_name(uid).unwrap_or_else(|| uid.to_string())
}

/// A name for an earlier version, beside the file or directory that has the path now.
fn beside(path: &Path) -> PathBuf {
    let named = if path.file_name().is_some() { Ok(path.to_owned()) } else { path.canonicalize() };
    named.unwrap_or_default().with_added_extension("old")
}

impl Version {
    pub fn of_removal(removal: &Candidate, request: Request<'_>) -> Version {
        let is_taken = removal.is_top && request.path.symlink_metadata().is_ok();
        let to = request.to.map(Path::to_owned).or_else(|| is_taken.then(|| beside(request.path)));
        // With --to, a path must end with a name.
        let path = if is_taken && request.path.is_dir() { request.path.canonicalize().ok() } else { None };
        let path = quote_path(path.as_deref().unwrap_or(request.path));
        let to = to.map(|to| format!(" --to {}", quote_path(&to))).unwrap_or_default();
        let since = request.since.map(|since| format!(" --since {}", rfc3339(since))).unwrap_or_default();
        let command = format!("holdfast untrash {path} --removal {}{since}{to}", removal.number);
        Version { time: removal.time(), content: None, owner: None, source: Source::Trash(removal.clone()), command }
    }

    fn source_name(&self) -> &'static str {
        match self.source {
            Source::Backup => "backup",
            Source::Snapshot => "snapshot",
            Source::Trash(_) => "trash",
        }
    }

    fn source_text(&self) -> String {
        let Source::Trash(removal) = &self.source else { return self.source_name().to_owned() };
        let how = if removal.was_replaced { "replaced" } else { "removed" };
        let program =
            if removal.program.is_empty() { String::new() } else { format!(" with {}", removal.program.printable()) };
        format!("trash: {} {how} by {}{program}", removal.count, name_of(removal.uid))
    }

    fn to_json(&self) -> Value {
        let mut object = json!({
            "time": rfc3339(self.time),
            "size": self.content.map(|content| content.size),
            "uid": self.owner,
            "from": self.source_name(),
            "command": self.command,
        });
        if let Source::Trash(Candidate { number, uid, program, count, .. }) = &self.source {
            let program = String::from_utf8_lossy(program);
            object["removal"] = json!({ "number": number, "uid": uid, "program": program, "entries": count });
        }
        object
    }
}

pub fn to_json(versions: &[Version]) -> Value {
    versions.iter().map(Version::to_json).collect()
}

pub fn as_text(versions: &[Version]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(["WHEN", "SIZE", "OWNER", "FROM", "GET IT WITH"]);
    for version in versions {
        let size = version.content.map(|content| show_size(content.size));
        let [size, owner] = [size, version.owner.map(name_of)].map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
        table.add_row([time::show(version.time), size, owner, version.source_text(), version.command.clone()]);
    }
    table.trim_fmt()
}

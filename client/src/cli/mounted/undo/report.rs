//! Prints what `undo` has found and done.

use crate::cli::mounted::failures::Failures as Lines;
use crate::cli::output::Output;
use crate::cli::terminal::Terminal;
use crate::cli::{names, print_line};
use holdfast_admin::operator::Operator;
use holdfast_admin::time;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::date::rfc3339;
use holdfast_proto::pb::FileKind;
use holdfast_trees::files::path_below;
use holdfast_trees::undo::plan::{Action, Failures, Item, is_dir};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// What has happened to a path since the past moment, in the words of `holdfast diff`.
pub struct Change {
    sign: char,
    word: &'static str,
    kind: FileKind,
    what: Vec<&'static str>,
}

impl Change {
    /// None: nothing, or nothing but the mtime of a directory.
    pub fn of(item: &Item) -> Option<Change> {
        let what: Vec<_> = item.what.iter().copied().filter(|what| *what != "mtime" || !is_dir(&item.past)).collect();
        let (sign, word, entry) = match (&item.past, &item.live) {
            _ if matches!(item.action, Action::Keep | Action::Stay) => return None,
            (Some(_), Some(_)) if what.is_empty() => return None,
            (Some(past), Some(_)) => ('M', "changed", past),
            (Some(past), None) => ('-', "removed", past),
            (None, live) => ('+', "added", live.as_ref()?),
        };
        Some(Change { sign, word, kind: entry.kind(), what })
    }
}

#[derive(Default)]
pub struct Report {
    /// Of the past state.
    pub time: i64,
    /// By the path below the top. Without a dry run, they were taken back.
    pub changes: BTreeMap<PathBuf, Change>,
    pub has_changed: bool,
    pub failures: Failures,
    /// So many newer names were not removed, because of the failures.
    pub spared_count: usize,
    /// The command that undoes this run.
    pub way_back: Option<String>,
}

impl Report {
    /// Leaves out the changes that a failure has prevented.
    pub fn drop_failed_changes(&mut self) {
        let Report { changes, failures, spared_count, .. } = self;
        changes.retain(|path, _| !path.ancestors().any(|path| failures.contains_key(path)));
        changes.retain(|_, change| change.sign != '+' || *spared_count == 0);
    }

    /// # Errors
    /// The last failure.
    pub fn print(&self, top: &Path, is_dry: bool, output: Output) -> Result<(), ClientError> {
        let shown = |path: &Path| path_below(top, path).printable().to_string();
        let (count, then) = (self.changes.len(), time::show(self.time));
        if output.json {
            output.change(self.has_changed, self.to_json(top), "");
        } else if is_dry {
            for (path, Change { sign, kind, what, .. }) in &self.changes {
                let slash = if *kind == FileKind::Directory { "/" } else { "" };
                let what = if what.is_empty() { String::new() } else { format!("  ({})", what.join(", ")) };
                print_line(&format!("{sign} {}{slash}{what}", shown(path).trim_end_matches('/')));
            }
            print_line(&format!(
                "{} changed since {then}",
                counted(count, "file or directory has", "files and directories have")
            ));
        } else {
            print_line(&format!(
                "{} at {then}",
                counted(count, "file or directory is made as it was", "files and directories are made as they were")
            ));
        }
        if self.spared_count > 0 {
            let count = self.spared_count;
            Terminal
                .remark(&format!("{count} newer files and directories stay, because not all others have come back"));
        }
        let mut lines = Lines::default();
        self.failures.iter().for_each(|(path, why)| lines.add(ClientError::Failed(format!("{}: {why}", shown(path)))));
        lines.end()
    }

    fn to_json(&self, top: &Path) -> Value {
        let with_path = |path: &Path, fields: Value| {
            let mut fields = if let Value::Object(fields) = fields { fields } else { Map::new() };
            names::set(&mut fields, "path", path_below(top, path).as_os_str().as_bytes());
            Value::Object(fields)
        };
        let change = |(path, change): (&PathBuf, &Change)| {
            let kind = holdfast_volume::FileType::of(change.kind).name();
            with_path(path, json!({ "change": change.word, "type": kind, "what": change.what }))
        };
        let failure = |(path, why): (&PathBuf, &String)| with_path(path, json!({ "reason": why }));
        json!({
            "time": rfc3339(self.time),
            "changes": self.changes.iter().map(change).collect::<Value>(),
            "failures": self.failures.iter().map(failure).collect::<Value>(),
            "undo_command": self.way_back,
        })
    }
}

//! `holdfast gc`: counts the objects that nothing needs. With `--delete`, deletes them.

use crate::cli::terminal::Terminal;
use crate::cli::{ClusterFlags, block_on, print_json, print_line, size};
use holdfast_admin::boxed;
use holdfast_admin::check::gc::{Report, Tally, adopt};
use holdfast_admin::check::record;
use holdfast_admin::inspection::Inspection;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_proto::pb::Check;
use serde_json::{Value, json};
use std::process::ExitCode;

const EXAMPLES: &str = "\
Lists all objects of the volume and reads all its slices. A large volume is sorted in $TMPDIR, or else in /var/tmp.
Clients may write meanwhile. Without --delete and --adopt, nothing is changed. The output has these kinds of objects:

  pending         of removed files; mounts delete them by themselves
  not committed   uploads in progress, or of a client whose session timed out less than a week ago
  for backups     of an older state, before the volume was restored; kept until those backups are gone
  of others       after a load, and for a week after a restore: another cluster may need them; kept until --adopt
  leaked          needed by nothing; --delete deletes them

Objects with names that are not Holdfast's are never deleted. Nothing is deleted while fsck finds problems in the
metadata, the nodes differ, or another cluster uses the objects (`holdfast owner`).

Examples (with HOLDFAST_META):
  holdfast gc data
  holdfast gc data --delete
  holdfast gc data --adopt --delete    # after a load, if nobody needs anything of the dumped volume any more

Exit codes: 0 done, whatever was found; 1 failed; 2 wrong usage.";

/// Maximum number of foreign names to print.
const FOREIGN_SHOWN_MAX: usize = 10;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    pub cluster: ClusterFlags,
    /// Delete leaked objects, instead of only counting them
    #[arg(long)]
    pub delete: bool,
    /// Let a loaded, restored or recovered volume own all objects below its prefix now, for good. Files that only the
    /// previous owner has lose their data
    #[arg(long)]
    pub adopt: bool,
    /// With --adopt, after the load of one directory: the volume's name, to give up the data of all other directories
    #[arg(long, value_name = "VOLUME", requires = "adopt")]
    pub confirm: Option<String>,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let report = block_on(async {
        let mut volume = Inspection::open(config, url.volume()?, "gc", &Terminal).await?;
        let report = async {
            if args.adopt {
                adopt(&mut volume, args.confirm.as_deref() == Some(url.volume()?)).await?;
            }
            boxed::gc(&volume, args.delete).await
        };
        let report = report.await;
        if report.as_ref().is_ok_and(|report| args.delete || report.leaked.objects == 0) {
            record::checked(&volume, Check::Gc, None).await;
        }
        volume.close().await;
        report
    })?;
    match args.json {
        true => {
            let mut object = as_json(&report);
            // Each adoption is recorded anew.
            object["changed"] = (args.adopt || report.deleted.objects > 0).into();
            print_json(&object);
        }
        false => print_line(&text(&report, args.delete)),
    }
    Ok(ExitCode::SUCCESS)
}

fn text(report: &Report, delete: bool) -> String {
    let row = |name: &str, tally: Tally| format!("{name:<42} {:>9} {:>11}", tally.objects, size::show(tally.bytes));
    let mut lines = vec![
        row("objects", report.all),
        row("pending: of removed files", report.pending),
        row("not committed: clients may still do that", report.uncommitted),
        row("for backups from before a restore", report.for_backups),
        row("leaked", report.leaked),
    ];
    if report.of_others.objects > 0 {
        lines.push(row("of others: kept until --adopt", report.of_others));
    }
    if !report.foreign.is_empty() {
        lines.push(format!(
            "{}:",
            counted(report.foreign_count, "name is not Holdfast's and stays", "names are not Holdfast's and stay")
        ));
        lines.extend(report.foreign.iter().take(FOREIGN_SHOWN_MAX).map(|name| format!("  {name}")));
    }
    lines.push(match (report.leaked.objects, delete) {
        (0, _) => "nothing is leaked".to_owned(),
        (_, true) => row("deleted", report.deleted),
        (_, false) => "nothing was changed; --delete deletes what is leaked".to_owned(),
    });
    lines.join("\n")
}

fn as_json(report: &Report) -> Value {
    let tally = |tally: Tally| json!({ "objects": tally.objects, "bytes": tally.bytes });
    json!({
        "all": tally(report.all),
        "pending": tally(report.pending),
        "uncommitted": tally(report.uncommitted),
        "for_backups": tally(report.for_backups),
        "of_others": tally(report.of_others),
        "leaked": tally(report.leaked),
        "deleted": tally(report.deleted),
        "foreign_count": report.foreign_count,
        "foreign": report.foreign,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_says_what_is_leaked_and_what_was_done() {
        let leaked = Tally { objects: 2, bytes: 5 << 20 };
        let found = Report { leaked, foreign: vec!["chunks/x".into()], ..Report::default() };
        let table = text(&found, false);
        assert!(
            table.contains("--delete deletes") && table.contains("5.0 MiB") && table.contains("\n  chunks/x\n"),
            "{table}"
        );
        let done = text(&Report { leaked, deleted: leaked, ..Report::default() }, true);
        assert!(done.lines().last().is_some_and(|line| line.starts_with("deleted ")), "{done}");
        assert!(text(&Report::default(), true).ends_with("nothing is leaked"));
        assert_eq!(as_json(&found)["leaked"], json!({ "objects": 2, "bytes": 5 << 20 }));
    }
}

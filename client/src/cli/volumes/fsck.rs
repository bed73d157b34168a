//! `holdfast fsck`: checks a volume's metadata against the invariants, and its objects against the metadata.
//! `--repair` repairs what can be repaired without guessing.

use crate::cli::terminal::Terminal;
use crate::cli::{ClusterFlags, block_on, print_json, print_line, size};
use holdfast_admin::check::blocks::{Damage, Looked, Untold};
use holdfast_admin::check::fsck::{HistoryOptions, Options, Report};
use holdfast_admin::inspection::Inspection;
use holdfast_admin::{Operator, boxed};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_proto::pb;
use serde_json::{Value, json};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Checks the metadata of the leader (names, link counts, usage, slices, references, orphans, sessions, locks), and that
every object of every file exists. --deep also reads all objects and compares their checksums: this transfers all data
of the volume once. Clients may write meanwhile, even during a repair. The source of each imported file is asked for its
version. A large volume is sorted in $TMPDIR, or else in /var/tmp. Ctrl-C ends the check on the leader too.

Without --repair, nothing is changed, and each problem says what --repair would do. If a repair would be a guess, you
get advice instead. A repair never deletes possible data: a lost inode is rebuilt from what is left of it, and a file
without a name gets one in /lost+found. If the nodes differ, one node is damaged, not the volume. Then --repair refuses,
and `holdfast cluster verify` shows the damaged node.

Replicas and kept backups are checked too. --repair copies a lost or damaged object of any bucket from one that has it.

Examples (with HOLDFAST_META):
  holdfast fsck data
  holdfast fsck data --deep --json
  holdfast fsck data --repair

Exit codes: 0 sound, or all repaired; 1 problems are left, or the check failed; 2 wrong usage.
Without --deep, a damaged backup is only a warning. `holdfast volumes` reports it either way.";

const REMEDY: &str = "put the object back from a backup of the bucket, or write these bytes again, or remove the file; \
                      --repair takes it from a replica that has it";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    pub cluster: ClusterFlags,
    /// Read every object and compare its checksum
    #[arg(long)]
    pub deep: bool,
    /// Repair what can be repaired without guessing
    #[arg(long)]
    pub repair: bool,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
    /// File with the key of encrypted backups. Without it, the data that only they need is not checked
    #[arg(long = "key", value_name = "FILE", env = "HOLDFAST_BACKUP_KEY")]
    backup_key: Option<PathBuf>,
    /// Compare the bytes in each replica with those in the volume's bucket. --deep --repair does that too
    #[arg(long, requires = "deep")]
    compare: bool,
    /// If two copies differ and both have the right checksum, take that of this replica, or of `primary`
    #[arg(long, value_name = "NAME", requires_all = ["deep", "repair"])]
    trust: Option<String>,
}

/// # Errors
/// Failed: says what is left, or what to do.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let of_history = HistoryOptions {
        key_file: args.backup_key.clone(),
        compares: args.compare || (args.deep && args.repair),
        trusted: args.trust.clone(),
    };
    let (url, config) = args.cluster.load()?;
    let mut examination = block_on(async {
        let volume = Inspection::open(config, url.volume()?, "fsck", &Terminal).await?;
        let examination = boxed::fsck(&volume, Options { deep: args.deep, repair: args.repair }, &of_history).await;
        volume.close().await;
        examination
    })?;
    // Without --deep, the exit code speaks only of today's files.
    let of_backups = if args.deep { Default::default() } else { std::mem::take(&mut examination.backups) };
    let report = examination.into_report();
    for backup in of_backups.values() {
        let Damage { why, remedy, .. } = backup.to_damage();
        Terminal.remark(&format!("warning: {why}: {}", remedy.unwrap_or_default()));
    }
    match args.json {
        true => print_json(&as_json(&report)),
        false => lines(&report, args.repair).iter().for_each(|line| print_line(line)),
    }
    match verdict(&report) {
        Ok(_) if !args.json && !of_backups.is_empty() => print_line("the files are whole, but some backups are not"),
        Ok(line) if !args.json => print_line(&line),
        Ok(_) => {}
        Err(line) => return Err(ClientError::Failed(line)),
    }
    Ok(ExitCode::SUCCESS)
}

fn lines(report: &Report, repair: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for finding in &report.repaired {
        lines.push(format!("{}\n  repaired: {}", finding.problem, finding.repair));
    }
    for finding in &report.left {
        let what = match (finding.repair.is_empty(), repair) {
            (true, _) => format!("left to you: {}", finding.advice),
            (false, true) => format!("not repaired, because clients change it: {}; try again", finding.repair),
            (false, false) => format!("with --repair: {}", finding.repair),
        };
        lines.push(format!("{}\n  {what}", finding.problem));
    }
    let untold = report.left_count.saturating_sub(report.left.len() as u64);
    if untold > 0 {
        lines.push(format!("and {untold} more"));
    }
    for (object, damage) in &report.damages {
        lines.push(format!("object {object}: {}", damage.why));
        lines.extend(shown(report, damage).into_iter().map(|shown| format!("  {shown}")));
        lines.push(format!("  left to you: {}", damage.remedy.unwrap_or(REMEDY)));
    }
    if let Untold { objects, ranges: ranges @ 1.. } = report.untold {
        lines
            .push(format!("and {ranges} more ranges of files, in {objects} more objects: mend these, and check again"));
    }
    lines
}

/// Which bytes of which files are in an object.
fn shown(report: &Report, damage: &Damage) -> Vec<String> {
    let mut shown = Vec::new();
    for (ino, ranges) in &damage.shown {
        let names = report.paths.get(ino).map_or_else(|| "no name".to_owned(), |paths| paths.join(", "));
        let names = names.printable();
        if ranges.is_empty() {
            shown.push(format!("inode {ino} ({names})"));
        }
        for range in ranges {
            let bytes = match range {
                Some(range) => format!("bytes {} to {}", range.start(), range.end()),
                None => "no visible bytes".to_owned(),
            };
            shown.push(format!("inode {ino} ({names}): {bytes}"));
        }
    }
    shown
}

fn damaged_count(report: &Report) -> u64 {
    report.damages.len() as u64 + report.untold.objects
}

/// The last line of the output. Err if a problem is left.
fn verdict(report: &Report) -> Result<String, String> {
    let Looked { slices_count, objects_count, read_bytes } = report.looked;
    let read = if read_bytes > 0 { format!(", {} read", size::show(read_bytes)) } else { String::new() };
    let looked = format!(
        "log index {}, {}, {}{read}",
        report.index,
        counted(slices_count, "slice", "slices"),
        counted(objects_count, "object", "objects")
    );
    let repaired = match report.repaired.len() {
        0 => String::new(),
        count => format!("{count} repaired, "),
    };
    match (report.left_count, damaged_count(report)) {
        (0, 0) => Ok(format!("{repaired}sound: {looked}")),
        (metadata, objects) => Err(format!(
            "{repaired}problems are left: {metadata} of metadata, {} missing or damaged ({looked})",
            counted(objects, "object", "objects")
        )),
    }
}

fn as_json(report: &Report) -> Value {
    let finding =
        |found: &pb::Finding| json!({ "problem": found.problem, "repair": found.repair, "advice": found.advice });
    let file = |(ino, ranges): (&u64, &Vec<Option<RangeInclusive<u64>>>)| {
        let ranges: Vec<_> = ranges.iter().flatten().map(|range| json!([range.start(), range.end()])).collect();
        json!({ "ino": ino, "paths": report.paths.get(ino).cloned().unwrap_or_default(), "bytes": ranges })
    };
    let damage = |(object, damage): (&String, &Damage)| {
        let files: Vec<_> = damage.shown.iter().map(file).collect();
        json!({ "object": object, "why": damage.why, "advice": damage.remedy.unwrap_or(REMEDY), "files": files })
    };
    json!({
        "sound": verdict(report).is_ok(),
        "changed": !report.repaired.is_empty(),
        "index": report.index,
        "repaired": report.repaired.iter().map(finding).collect::<Vec<_>>(),
        "metadata_count": report.left_count,
        "metadata": report.left.iter().map(finding).collect::<Vec<_>>(),
        "objects_count": damaged_count(report),
        "objects": report.damages.iter().map(damage).collect::<Vec<_>>(),
        "slices_checked": report.looked.slices_count,
        "objects_checked": report.looked.objects_count,
        "bytes_read": report.looked.read_bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_admin::check::blocks::Damages;
    use std::collections::BTreeMap;

    fn finding(repair: &str, advice: &str) -> pb::Finding {
        pb::Finding { volume: 1, problem: "inode 3: x".into(), repair: repair.into(), advice: advice.into() }
    }

    #[test]
    fn each_problem_says_what_is_or_was_or_would_be_done() {
        let left = vec![finding("is set right", ""), finding("", "remove it")];
        let report = Report { left, left_count: 5, repaired: vec![finding("is set", "")], ..Report::default() };
        let text = |repair| lines(&report, repair).join("\n");
        for part in ["repaired: is set", "with --repair: is set right", "left to you: remove it", "and 3 more"] {
            assert!(text(false).contains(part), "{part}: {}", text(false));
        }
        assert!(text(true).contains("try again") && !text(true).contains("--repair"), "{}", text(true));
        assert!(
            verdict(&report).is_err_and(|line| line.starts_with("1 repaired, problems are left: 5 of metadata, 0"))
        );
        assert_eq!(as_json(&report)["sound"], false);
    }

    #[test]
    fn a_damaged_object_is_told_of_with_the_bytes_of_the_files_that_show_it() {
        let shown = BTreeMap::from([(3, vec![Some(10..=19)]), (4, vec![None])]);
        let damages =
            Damages::from([("chunks/x".to_owned(), Damage { why: "it is missing".into(), remedy: None, shown })]);
        let paths = BTreeMap::from([(3, vec!["/d/f".to_owned(), "/g".to_owned()])]);
        let report = Report { damages, paths, ..Report::default() };
        let text = lines(&report, false).join("\n");
        assert!(text.contains("object chunks/x: it is missing\n  inode 3 (/d/f, /g): bytes 10 to 19\n"), "{text}");
        assert!(text.contains("inode 4 (no name): no visible bytes"), "{text}");
        let json = as_json(&report);
        assert_eq!(json["objects"][0]["files"][0], json!({ "ino": 3, "paths": ["/d/f", "/g"], "bytes": [[10, 19]] }));
    }

    #[test]
    fn nothing_left_is_sound() {
        let report = Report { repaired: vec![finding("is set", "")], ..Report::default() };
        assert!(verdict(&report).is_ok_and(|line| line.starts_with("1 repaired, sound: ")));
    }
}

//! `holdfast info`: shows the inode, chunks, slices and objects of a file. Asks the mount that has the file, which
//! another user may have started.

use crate::cli::{print_json, print_line};
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::printable::AsPrintable;
use holdfast_fuse::table;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb;
use holdfast_trees::progress::Unwatched;
use holdfast_trees::summary;
use holdfast_vfs::Device;
use serde_json::{Value, json};
use std::fs::Metadata;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Threads that look into a tree.
const THREADS: usize = 8;

#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// File, directory or link on a mount
    pub path: PathBuf,
    /// Also count what is in a directory
    #[arg(short, long)]
    pub recursive: bool,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
}

/// # Errors
/// Failed: the path does not exist, is not readable, or is not on a Holdfast mount.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let mut report = report(&args.path)?;
    if args.recursive {
        let options = summary::Options { depth: 0, entries_max: 0, threads: THREADS, counts_sources: false };
        let total = summary::total(&args.path, options, &Unwatched)?;
        report["files"] = total.files.into();
        report["dirs"] = total.dirs.into();
        report["bytes"] = total.bytes.into();
        report["used_bytes"] = total.used.into();
    }
    if args.json {
        print_json(&report);
    } else {
        print_line(text(&report).trim_end());
    }
    Ok(ExitCode::SUCCESS)
}

fn report(path: &Path) -> Result<Value, ClientError> {
    let metadata = std::fs::symlink_metadata(path).context(path.printable())?;
    let device = Device::of_number(metadata.dev());
    let table = table::read()?;
    let Some(mount) = table.iter().rev().find(|entry| entry.device == device && entry.is_holdfast()) else {
        return Err(ClientError::Failed(format!("{} is not on a holdfast mount", path.printable())));
    };
    let mut report = json!({
        "path": path.to_string_lossy(), "mount": mount.dir.to_string_lossy(), "meta": mount.source,
        "kind": kind(&metadata), "ino": metadata.ino(),
        "size": metadata.size(), "mode": format!("{:04o}", metadata.mode() & 0o7777), "nlink": metadata.nlink(),
        "uid": metadata.uid(), "gid": metadata.gid(),
    });
    if metadata.is_file() {
        let info = summary::info(path).context(path.printable())?;
        let layout = info.layout.unwrap_or_default();
        report["ino"] = info.ino.into();
        report["size"] = layout.size.into();
        report["nlink"] = layout.nlink.into();
        report["data_version"] = layout.data_version.into();
        report["chunks"] = layout.size.div_ceil(CHUNK_BYTES.into()).into();
        report["slice_count"] = layout.piece_count.into();
        report["slices"] = layout.pieces.into_iter().map(piece_report).collect();
        report["imported_bytes"] = json!(layout.imported_bytes);
        report["compacted_bytes"] = layout.compacted_bytes.into();
    }
    Ok(report)
}

fn piece_report(layout: pb::PieceLayout) -> Value {
    let piece = layout.piece.unwrap_or_default();
    let mut report = json!({
        "chunk": piece.chunk,
        "chunk_offset": piece.chunk_offset,
        "len": piece.len,
        "slice_id": piece.slice_id,
        "slice_offset": piece.slice_offset,
        "slice_len": piece.slice_len,
        "objects": layout.objects,
        "inline": piece.is_inline(),
    });
    if let Some(origin) = &piece.origin {
        report["imported"] = json!({
            "source": layout.source_url,
            "key": String::from_utf8_lossy(&origin.key),
            "version": origin.version,
            "offset": origin.offset + u64::from(piece.slice_offset),
        });
    }
    report
}

fn kind(metadata: &Metadata) -> &'static str {
    match metadata.file_type() {
        kind if kind.is_dir() => "directory",
        kind if kind.is_symlink() => "symlink",
        kind if kind.is_fifo() => "fifo",
        kind if kind.is_socket() => "socket",
        kind if kind.is_char_device() => "character device",
        kind if kind.is_block_device() => "block device",
        _ => "file",
    }
}

/// The report for people: one fact per line, then the slices, each with its objects.
fn text(report: &Value) -> String {
    let mut lines = String::new();
    let plain = |value: &Value| value.as_str().map_or_else(|| value.to_string(), |text| text.printable().to_string());
    for name in [
        "path",
        "mount",
        "meta",
        "kind",
        "ino",
        "size",
        "mode",
        "nlink",
        "uid",
        "gid",
        "data_version",
        "chunks",
        "files",
        "dirs",
        "bytes",
        "used_bytes",
    ] {
        if let Some(value) = report.get(name) {
            lines += &format!("{:>13}: {}\n", name.replace('_', " "), plain(value));
        }
    }
    for (url, bytes) in report["imported_bytes"].as_object().into_iter().flatten() {
        lines += &format!("{:>13}: {bytes} bytes in {}\n", "imported", url.printable());
    }
    let Some(slices) = report.get("slices").and_then(Value::as_array) else { return lines };
    let count = report.get("slice_count").and_then(Value::as_u64).unwrap_or(slices.len() as u64);
    lines += &format!("{:>13}: {count}\n", "slices");
    for slice in slices {
        let number = |name: &str| slice.get(name).and_then(Value::as_u64).unwrap_or_default();
        let (chunk, start, len) = (number("chunk"), number("chunk_offset"), number("len"));
        let what = match number("slice_id") {
            0 => "a hole".to_owned(),
            _ if slice.get("inline") == Some(&Value::Bool(true)) => "inline, in the metadata".to_owned(),
            _ if let Some(origin) = slice.get("imported") => {
                let [source, key, version, offset] =
                    ["source", "key", "version", "offset"].map(|name| plain(&origin[name]));
                let source = source.trim_end_matches('/');
                format!("imported, from byte {offset} of {source}/{key}, version {version}")
            }
            id => format!("slice {id}, from {} of {}", number("slice_offset"), number("slice_len")),
        };
        lines += &format!("  chunk {chunk} [{start}, {}): {what}\n", start + len);
        for object in slice.get("objects").and_then(Value::as_array).into_iter().flatten() {
            lines += &format!("    {}\n", plain(object));
        }
    }
    if count > slices.len() as u64 {
        lines += &format!("  and {} more\n", count - slices.len() as u64);
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_names_slices_holes_and_objects() {
        let report = json!({"path": "/m/f", "kind": "file", "slice_count": 9, "slices": [
            {"chunk": 0, "chunk_offset": 0, "len": 10, "slice_id": 7, "slice_offset": 0, "slice_len": 10, "objects": ["chunks/0/0/7_0_10"]},
            {"chunk": 1, "chunk_offset": 5, "len": 3, "slice_id": 0, "slice_offset": 0, "slice_len": 0},
            {"chunk": 1, "chunk_offset": 8, "len": 1, "slice_id": 8, "slice_len": 0, "inline": true},
        ]});
        let text = text(&report);
        assert!(text.contains("path: /m/f\n"), "{text}");
        assert!(text.contains("chunk 0 [0, 10): slice 7, from 0 of 10\n    chunks/0/0/7_0_10\n"), "{text}");
        assert!(
            text.contains("chunk 1 [5, 8): a hole\n  chunk 1 [8, 9): inline, in the metadata\n  and 6 more\n"),
            "{text}"
        );
    }

    #[test]
    fn a_path_elsewhere_is_refused_by_name() {
        let error = report(Path::new("/proc/version")).expect_err("elsewhere").to_string();
        assert!(error.contains("not on a holdfast mount"), "{error}");
    }
}

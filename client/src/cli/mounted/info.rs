//! `holdfast info`: shows the inode, chunks, slices and objects of a file. Asks the mount that has the file, which
//! another user may have started.

use crate::cli::{print_json, print_line};
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::table;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb;
use holdfast_trees::progress::Unwatched;
use holdfast_trees::summary;
use holdfast_vfs::Device;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt::Display;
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

#[derive(Debug, Default, Serialize)]
struct Report {
    path: String,
    mount: String,
    meta: String,
    kind: &'static str,
    ino: u64,
    size: u64,
    mode: String,
    nlink: u64,
    uid: u32,
    gid: u32,
    /// Only regular files have one.
    #[serde(flatten)]
    layout: Option<Layout>,
    /// Only with `--recursive`.
    #[serde(flatten)]
    total: Option<Total>,
}

#[derive(Debug, Default, Serialize)]
struct Layout {
    data_version: u64,
    chunks: u64,
    /// `slices` may have only the first ones.
    slice_count: u64,
    slices: Vec<Slice>,
    /// By the URL of the source.
    imported_bytes: BTreeMap<String, u64>,
    compacted_bytes: u64,
}

#[derive(Debug, Default, Serialize)]
struct Slice {
    chunk: u32,
    chunk_offset: u32,
    len: u32,
    /// 0: a hole.
    slice_id: u64,
    slice_offset: u32,
    slice_len: u32,
    objects: Vec<String>,
    inline: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    imported: Option<Origin>,
}

/// Where the bytes of an imported slice are.
#[derive(Debug, Serialize)]
struct Origin {
    source: String,
    key: String,
    version: String,
    offset: u64,
}

#[derive(Debug, Serialize)]
struct Total {
    files: u64,
    dirs: u64,
    bytes: u64,
    used_bytes: u64,
}

/// # Errors
/// Failed: the path does not exist, is not readable, or is not on a Holdfast mount.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    let mut report = report(&args.path)?;
    if args.recursive {
        let options = summary::Options { depth: 0, entries_max: 0, threads: THREADS, counts_sources: false };
        let total = summary::total(&args.path, options, &Unwatched)?;
        report.total = Some(Total { files: total.files, dirs: total.dirs, bytes: total.bytes, used_bytes: total.used });
    }
    if args.json {
        print_json(&json!(report));
    } else {
        print_line(text(&report).trim_end());
    }
    Ok(ExitCode::SUCCESS)
}

fn report(path: &Path) -> Result<Report, ClientError> {
    let metadata = std::fs::symlink_metadata(path).context(path.printable())?;
    let device = Device::of_number(metadata.dev());
    let table = table::read()?;
    let Some(mount) = table.iter().rev().find(|entry| entry.device == device && entry.is_holdfast()) else {
        return Err(ClientError::Failed(format!("{} is not on a holdfast mount", path.printable())));
    };
    let mut report = Report {
        path: path.to_string_lossy().into_owned(),
        mount: mount.dir.to_string_lossy().into_owned(),
        meta: mount.source.clone(),
        kind: kind(&metadata),
        ino: metadata.ino(),
        size: metadata.size(),
        mode: format!("{:04o}", metadata.mode() & 0o7777),
        nlink: metadata.nlink(),
        uid: metadata.uid(),
        gid: metadata.gid(),
        ..Report::default()
    };
    if metadata.is_file() {
        let info = summary::info(path).context(path.printable())?;
        let layout = info.layout.unwrap_or_default();
        report.ino = info.ino;
        report.size = layout.size;
        report.nlink = layout.nlink.into();
        report.layout = Some(Layout {
            data_version: layout.data_version,
            chunks: layout.size.div_ceil(CHUNK_BYTES.into()),
            slice_count: layout.piece_count,
            slices: layout.pieces.into_iter().map(slice).collect(),
            imported_bytes: layout.imported_bytes,
            compacted_bytes: layout.compacted_bytes,
        });
    }
    Ok(report)
}

fn slice(layout: pb::PieceLayout) -> Slice {
    let piece = layout.piece.unwrap_or_default();
    let pb::Piece { chunk, chunk_offset, len, slice_id, slice_offset, slice_len, .. } = piece;
    let inline = piece.is_inline();
    let imported = piece.origin.map(|origin| Origin {
        source: layout.source_url,
        key: String::from_utf8_lossy(&origin.key).into_owned(),
        version: origin.version,
        offset: origin.offset + u64::from(slice_offset),
    });
    Slice { chunk, chunk_offset, len, slice_id, slice_offset, slice_len, objects: layout.objects, inline, imported }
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
fn text(report: &Report) -> String {
    let mut lines = String::new();
    let mut add = |name: &str, value: &dyn Display| lines += &format!("{name:>13}: {value}\n");
    add("path", &report.path.printable());
    add("mount", &report.mount.printable());
    add("meta", &report.meta.printable());
    add("kind", &report.kind);
    add("ino", &report.ino);
    add("size", &report.size);
    add("mode", &report.mode);
    add("nlink", &report.nlink);
    add("uid", &report.uid);
    add("gid", &report.gid);
    if let Some(layout) = &report.layout {
        add("data version", &layout.data_version);
        add("chunks", &layout.chunks);
    }
    if let Some(total) = &report.total {
        add("files", &total.files);
        add("dirs", &total.dirs);
        add("bytes", &total.bytes);
        add("used bytes", &total.used_bytes);
    }
    let Some(layout) = &report.layout else { return lines };
    for (url, bytes) in &layout.imported_bytes {
        add("imported", &format_args!("{bytes} bytes in {}", url.printable()));
    }
    add("slices", &layout.slice_count);
    lines.extend(layout.slices.iter().map(slice_text));
    if let more @ 1.. = layout.slice_count.saturating_sub(layout.slices.len() as u64) {
        lines += &format!("  and {more} more\n");
    }
    lines
}

fn slice_text(slice: &Slice) -> String {
    let what = match slice.slice_id {
        0 => "a hole".to_owned(),
        _ if slice.inline => "inline, in the metadata".to_owned(),
        _ if let Some(Origin { source, key, version, offset }) = &slice.imported => {
            let source = source.trim_end_matches('/').printable();
            format!("imported, from byte {offset} of {source}/{}, version {}", key.printable(), version.printable())
        }
        id => format!("slice {id}, from {} of {}", slice.slice_offset, slice.slice_len),
    };
    let start = u64::from(slice.chunk_offset);
    let objects: String = slice.objects.iter().map(|object| format!("    {}\n", object.printable())).collect();
    format!("  chunk {} [{start}, {}): {what}\n{objects}", slice.chunk, start + u64::from(slice.len))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_names_slices_holes_and_objects() {
        let objects = vec!["chunks/0/0/7_0_10".to_owned()];
        let slices = vec![
            Slice { len: 10, slice_id: 7, slice_len: 10, objects, ..Slice::default() },
            Slice { chunk: 1, chunk_offset: 5, len: 3, ..Slice::default() },
            Slice { chunk: 1, chunk_offset: 8, len: 1, slice_id: 8, inline: true, ..Slice::default() },
        ];
        let layout = Some(Layout { slice_count: 9, slices, ..Layout::default() });
        let report = Report { path: "/m/f".to_owned(), kind: "file", layout, ..Report::default() };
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

//! The lines of `holdfast dump`: one JSON object for each record of a volume. `holdfast load` reads them.

use super::dump_census::Census;
use super::load_pieces::{self, Pieces};
use super::load_sink::{Extent, Head, Sink};
use bytes::Bytes;
use holdfast_blocks::codec::base64;
use holdfast_blocks::codec::formats;
use holdfast_blocks::keys::{BlockName, block_key, volume_prefix};
use holdfast_common::error::ClientError;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb::{self, FileKind, dump_record::Record};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::collections::HashSet;
use std::io::{self, BufRead, Read};

/// Format 1 had no inline data, and format 2 no quotas.
pub const FORMAT: u32 = 4;
/// The format without `formats`, which older programs know.
const PLAIN_FORMAT: u32 = 3;

/// The longest lines have an attribute or inline data of 64 KiB, in base64.
const LINE_BYTES_MAX: u64 = 1 << 20;

const KINDS: [(FileKind, &str); 7] = [
    (FileKind::Regular, "file"),
    (FileKind::Directory, "directory"),
    (FileKind::Symlink, "symlink"),
    (FileKind::Fifo, "fifo"),
    (FileKind::Socket, "socket"),
    (FileKind::Char, "character device"),
    (FileKind::Block, "block device"),
];

/// The first line.
pub fn head(settings: &pb::VolumeSettings, frame: &pb::DumpFrame) -> Value {
    let formats = settings.storage.as_ref().map(formats::options_of).unwrap_or_default();
    let format = if formats.is_empty() { PLAIN_FORMAT } else { FORMAT };
    let mut head = json!({
        "format": format, "volume": settings.name, "log_index": frame.index, "next_session": frame.next_session,
        "prefix": volume_prefix(settings), "block_size": settings.block_size, "capacity": settings.capacity_bytes,
        "inodes": settings.inodes_max, "trash_days": settings.trash_days,
        "inline_max": settings.inline_max,
    });
    if !formats.is_empty() {
        head["formats"] = json!(formats);
    }
    head
}

/// Turns records into lines. Knows where the objects are.
pub struct Lines {
    pub prefix: String,
    pub block_bytes: u32,
}

impl Lines {
    pub fn of(&self, record: Record) -> Vec<Value> {
        match record {
            Record::Inode(attr) => vec![inode(&attr)],
            Record::Name(name) => {
                let mut line = json!({"parent": name.parent, "ino": name.ino});
                set_text(&mut line, "name", &name.name);
                vec![line]
            }
            Record::Symlink(link) => {
                let mut line = json!({"ino": link.ino});
                set_text(&mut line, "target", &link.target);
                vec![line]
            }
            Record::Xattr(xattr) => {
                let mut line = json!({"ino": xattr.ino, "value_base64": base64::encode(&xattr.value)});
                set_text(&mut line, "xattr", &xattr.name);
                vec![line]
            }
            Record::Shared(shared) => vec![json!({"slice": shared.slice_id, "pieces": shared.pieces})],
            Record::Piece(slice) => self.pieces(slice),
            Record::Quota(pb::Quota { ino, limits, .. }) => {
                let limits = limits.unwrap_or_default();
                vec![json!({"ino": ino, "quota": ino, "capacity": limits.capacity_bytes, "inodes": limits.inodes_max})]
            }
        }
    }

    /// One line for each object that has a part of the slice. A hole is one line without an object.
    fn pieces(&self, file_slice: pb::FilePiece) -> Vec<Value> {
        let (key, slice) = (file_slice.key.unwrap_or_default(), file_slice.slice.unwrap_or_default());
        let offset = u64::from(key.chunk) * u64::from(CHUNK_BYTES) + u64::from(slice.chunk_offset);
        let line = |at: u32, len: u32| json!({"ino": key.ino, "order": key.order, "offset": offset + u64::from(at), "len": len, "object": null});
        if slice.slice_id == 0 {
            return vec![line(0, slice.len)];
        }
        if slice.is_inline() {
            let mut piece = line(0, slice.len);
            piece["inline"] = slice.slice_id.into();
            piece["from"] = slice.slice_offset.into();
            piece["data_base64"] = base64::encode(&slice.data).into();
            return vec![piece];
        }
        let (mut pieces, mut done) = (Vec::new(), 0);
        while done < slice.len {
            let at = slice.slice_offset + done;
            let (block, from) = (at / self.block_bytes, at % self.block_bytes);
            let block_len = self.block_bytes.min(slice.slice_len.saturating_sub(block * self.block_bytes));
            let len = block_len.saturating_sub(from).min(slice.len - done);
            if len == 0 {
                // The slice is damaged. fsck reports it.
                break;
            }
            let mut piece = line(done, len);
            piece["object"] = format!("{}{}", self.prefix, block_key(slice.slice_id, block, block_len)).into();
            piece["from"] = from.into();
            piece["slice_len"] = slice.slice_len.into();
            piece["crc32c"] = slice.checksum(block, self.block_bytes).into();
            pieces.push(piece);
            done += len;
        }
        pieces
    }
}

fn inode(attr: &pb::Attr) -> Value {
    let kind = KINDS.iter().find(|(kind, _)| *kind == attr.kind()).map_or("file", |(_, name)| name);
    // Seconds and nanoseconds.
    let time = |time: &Option<pb::TimeSpec>| time.as_ref().map(|time| [time.sec, i64::from(time.nsec)]);
    let mut line = json!({
        "ino": attr.ino, "kind": kind, "mode": format!("{:04o}", attr.mode), "uid": attr.uid, "gid": attr.gid,
        "nlink": attr.nlink, "rdev": attr.rdev, "size": attr.size,
        "atime": time(&attr.atime), "mtime": time(&attr.mtime), "ctime": time(&attr.ctime), "btime": time(&attr.btime),
    });
    if attr.quota != 0 {
        line["quota"] = attr.quota.into();
    }
    if attr.read_only {
        line["read_only"] = true.into();
    }
    if attr.uncharged {
        line["uncharged"] = true.into();
    }
    line
}

/// Sets `name`, or `name_base64` if the bytes are not UTF-8.
fn set_text(line: &mut Value, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => line[name] = text.into(),
        Err(_) => line[format!("{name}_base64")] = base64::encode(bytes).into(),
    }
}

/// The fields of all kinds of lines. A line has those of one kind.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Line {
    format: Option<u32>,
    whole: Option<bool>,
    next_session: u64,
    prefix: String,
    block_size: u32,
    capacity: u64,
    inodes: u64,
    trash_days: u32,
    inline_max: u32,
    formats: BTreeMap<String, String>,
    ino: u64,
    kind: Option<String>,
    mode: String,
    uid: u32,
    gid: u32,
    nlink: u32,
    rdev: u32,
    size: u64,
    atime: (i64, u32),
    mtime: (i64, u32),
    ctime: (i64, u32),
    btime: Option<(i64, u32)>,
    quota: u64,
    read_only: bool,
    uncharged: bool,
    parent: Option<u64>,
    name: Option<String>,
    name_base64: Option<String>,
    target: Option<String>,
    target_base64: Option<String>,
    xattr: Option<String>,
    xattr_base64: Option<String>,
    value_base64: Option<String>,
    order: Option<u64>,
    offset: u64,
    len: u32,
    object: Option<String>,
    from: u32,
    slice_len: u32,
    crc32c: Option<u32>,
    inline: Option<u64>,
    data_base64: Option<String>,
    slice: Option<u64>,
    pieces: u64,
    end: bool,
}

fn text(plain: Option<String>, coded: Option<String>) -> Option<Bytes> {
    plain.map(Bytes::from).or_else(|| base64::decode(&coded?).map(Bytes::from))
}

impl Line {
    fn attr(&self, kind: &str) -> Option<pb::Attr> {
        let time = |(sec, nsec)| Some(pb::TimeSpec { sec, nsec });
        Some(pb::Attr {
            ino: self.ino,
            kind: KINDS.iter().find(|(_, name)| *name == kind)?.0.into(),
            mode: u32::from_str_radix(&self.mode, 8).ok()?,
            nlink: self.nlink,
            uid: self.uid,
            gid: self.gid,
            rdev: self.rdev,
            size: self.size,
            atime: time(self.atime),
            mtime: time(self.mtime),
            ctime: time(self.ctime),
            btime: self.btime.and_then(time),
            quota: self.quota,
            read_only: self.read_only,
            uncharged: self.uncharged,
            ..Default::default()
        })
    }

    fn piece(&self, head: &Head) -> Option<pb::Piece> {
        let chunk = u32::try_from(self.offset / u64::from(CHUNK_BYTES)).ok()?;
        let chunk_offset = (self.offset % u64::from(CHUNK_BYTES)) as u32;
        let hole = pb::Piece { chunk, chunk_offset, len: self.len, ..Default::default() };
        if let Some(slice_id) = self.inline {
            let data = Bytes::from(base64::decode(self.data_base64.as_ref()?)?);
            return Some(pb::Piece { slice_id, slice_offset: self.from, data, ..hole });
        }
        let Some(object) = &self.object else { return Some(hole) };
        let block = BlockName::parse(object.strip_prefix(&head.prefix)?)?;
        Some(pb::Piece {
            slice_id: block.slice_id,
            slice_offset: block.index.checked_mul(head.block_size)?.checked_add(self.from)?,
            slice_len: self.slice_len,
            block_crc32c: self.crc32c.into_iter().collect(),
            ..hole
        })
    }

    /// Inode, name, quota, link or attribute.
    fn record(self) -> Option<Record> {
        if let Some(kind) = &self.kind {
            return self.attr(kind).map(Record::Inode);
        }
        let ino = self.ino;
        if let Some(parent) = self.parent {
            let name = text(self.name, self.name_base64)?;
            return Some(Record::Name(pb::DumpName { parent, name, ino, kind: 0 }));
        }
        if self.quota != 0 {
            let limits = Some(pb::QuotaLimits { capacity_bytes: self.capacity, inodes_max: self.inodes });
            return Some(Record::Quota(pb::Quota { ino, limits, ..Default::default() }));
        }
        if let Some(value) = self.value_base64 {
            let (name, value) = (text(self.xattr, self.xattr_base64)?, base64::decode(&value)?.into());
            return Some(Record::Xattr(pb::DumpXattr { ino, name, value }));
        }
        text(self.target, self.target_base64).map(|target| Record::Symlink(pb::DumpSymlink { ino, target }))
    }
}

/// Reads the next line. None at the end of the input. A line that is too long is not read to its end.
fn next_line<'a>(input: &mut impl BufRead, line: &'a mut Vec<u8>) -> io::Result<Option<&'a [u8]>> {
    line.clear();
    input.by_ref().take(LINE_BYTES_MAX + 1).read_until(b'\n', line)?;
    if line.len() as u64 > LINE_BYTES_MAX {
        return Err(io::Error::other(
            "it is longer than 1 MiB, and no line of `holdfast dump` is: the file is damaged",
        ));
    }
    Ok((!line.is_empty()).then_some(line))
}

/// Reads a dump.
///
/// # Errors
/// The dump is incomplete or damaged, and says in which line.
pub fn read(mut input: impl BufRead, sink: &mut Sink) -> Result<(), ClientError> {
    let wrong = |number: usize, why: &dyn std::fmt::Display| ClientError::Failed(format!("line {number}: {why}"));
    let (mut head, mut pieces, mut removed) = (None, Pieces::new(1), HashSet::new());
    let (mut buffer, mut census, mut is_whole) = (Vec::new(), Census::default(), None);
    for number in 1.. {
        let Some(text) = next_line(&mut input, &mut buffer).map_err(|error| wrong(number, &error))? else { break };
        let line: Line = serde_json::from_slice(text).map_err(|error| wrong(number, &error))?;
        if let Some(format) = line.format {
            if format > FORMAT {
                let why = format!("the dump has format {format}, and this program knows {FORMAT}: use a newer one");
                return Err(wrong(number, &why));
            }
            (pieces, is_whole) = (Pieces::new(line.block_size.max(1)), line.whole);
            let known = Head {
                prefix: line.prefix,
                block_size: line.block_size,
                capacity_bytes: line.capacity,
                inodes_max: line.inodes,
                trash_days: line.trash_days,
                inline_max: line.inline_max,
                next_session: line.next_session,
                formats: line.formats,
            };
            sink.head(known.clone())?;
            head = Some(known);
            continue;
        }
        let head = head.as_ref().ok_or_else(|| wrong(number, &"this is not a dump of `holdfast dump`"))?;
        if line.end {
            sink.extent(
                is_whole.map_or(census.extent(), |is_whole| if is_whole { Extent::Whole } else { Extent::Part }),
            )?;
            sink.records(pieces.flush())?;
            return sink.records(pieces.shared());
        }
        if line.kind.is_some() && line.nlink == 0 {
            // A removed file that was open. Nobody needs it any more.
            removed.insert(line.ino);
        }
        if removed.contains(&line.ino) {
            continue;
        }
        let damaged = || wrong(number, &"the line is damaged");
        if let Some(order) = line.order {
            let piece = line.piece(head).filter(load_pieces::is_sound).ok_or_else(damaged)?;
            census.line((line.ino, order), &piece, head.block_size);
            sink.records(pieces.add(line.ino, order, piece))?;
        } else if let Some(slice) = line.slice {
            census.shared(slice, line.pieces);
            pieces.is_shared(slice);
        } else {
            let record = line.record().ok_or_else(damaged)?;
            census.record(&record);
            sink.records([record])?;
        }
    }
    Err(ClientError::Failed("the dump has no end: run `holdfast dump` again".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_names_each_object_that_has_a_part_of_it() {
        let lines = Lines { prefix: "v-01/".into(), block_bytes: 64 };
        let slice =
            pb::Piece { chunk_offset: 5, len: 60, slice_id: 7, slice_offset: 30, slice_len: 100, ..Default::default() };
        let key = pb::PieceKey { ino: 2, chunk: 1, order: 9 };
        let pieces = lines.pieces(pb::FilePiece { key: Some(key), slice: Some(slice) });
        let told = |piece: &Value| (piece["offset"].as_u64(), piece["len"].as_u64(), piece["from"].as_u64());
        let begin = u64::from(CHUNK_BYTES) + 5;
        assert_eq!(told(&pieces[0]), (Some(begin), Some(34), Some(30)));
        assert_eq!(told(&pieces[1]), (Some(begin + 34), Some(26), Some(0)));
        assert_eq!(pieces[1]["object"], "v-01/chunks/0/0/7_1_36");
        let hole = pb::Piece { len: 60, ..Default::default() };
        assert!(lines.pieces(pb::FilePiece { key: None, slice: Some(hole) })[0]["object"].is_null());
    }

    #[test]
    fn names_that_are_no_text_survive() {
        let mut line = json!({});
        set_text(&mut line, "name", b"a");
        set_text(&mut line, "target", b"\xff");
        assert_eq!(line, json!({"name": "a", "target_base64": "/w=="}));
    }

    #[test]
    fn what_was_written_is_read_again() {
        let settings = pb::VolumeSettings { name: "photos".into(), block_size: 64, ..Default::default() };
        let lines = Lines { prefix: volume_prefix(&settings), block_bytes: 64 };
        let time = |sec| Some(pb::TimeSpec { sec, nsec: 5 });
        let attr = pb::Attr {
            ino: 7,
            kind: FileKind::Regular.into(),
            mode: 0o4755,
            nlink: 1,
            size: 60,
            atime: time(-1),
            mtime: time(2),
            ctime: time(3),
            btime: time(4),
            quota: 6,
            ..Default::default()
        };
        let slice_id = 5 << 32;
        let slice = pb::Piece {
            len: 60,
            slice_id,
            slice_offset: 30,
            slice_len: 100,
            block_crc32c: vec![8, 9],
            ..Default::default()
        };
        let key = Some(pb::PieceKey { ino: 7, chunk: 0, order: 0 });
        let (data, chunk_offset) = (Bytes::from_static(b"inline"), 60);
        let inline = pb::Piece { chunk_offset, len: 6, slice_id, slice_offset: 2, data, ..Default::default() };
        let limits = Some(pb::QuotaLimits { capacity_bytes: 5, inodes_max: 0 });
        let records = vec![
            Record::Inode(attr),
            Record::Name(pb::DumpName { parent: 1, name: Bytes::from_static(b"\xff"), ino: 7, kind: 0 }),
            Record::Xattr(pb::DumpXattr { ino: 7, name: "user.x".into(), value: Bytes::from_static(b"\0") }),
            Record::Symlink(pb::DumpSymlink { ino: 7, target: "../x".into() }),
            Record::Quota(pb::Quota { ino: 6, limits, ..Default::default() }),
            Record::Piece(pb::FilePiece { key, slice: Some(slice) }),
            Record::Piece(pb::FilePiece { key, slice: Some(inline) }),
        ];
        let mut text = format!("{}\n", head(&settings, &pb::DumpFrame { next_session: 9, ..Default::default() }));
        let removed = Record::Inode(pb::Attr { ino: 8, nlink: 0, ..attr });
        for line in records.iter().cloned().chain([removed]).flat_map(|record| lines.of(record)) {
            text += &format!("{line}\n");
        }
        let (mut sink, mut found) = Sink::new(1000);
        assert!(read(text.as_bytes(), &mut sink).expect_err("no end").to_string().contains("no end"));
        text += "{\"end\":true}\n";
        while found.try_recv().is_ok() {}
        read(text.as_bytes(), &mut sink).expect("reads");
        let read_again: Vec<Record> =
            std::iter::from_fn(|| found.try_recv().ok()).filter_map(|item| item.record()).collect();
        assert_eq!(read_again, records);
    }
}

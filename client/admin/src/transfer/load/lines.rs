//! Reads the lines of Holdfast's own dumps.

use super::census::Census;
use super::pieces::{self, Pieces};
use super::sink::{Extent, Head, Sink};
use crate::transfer::dump::lines::{FORMAT, KINDS};
use crate::transfer::dump::settings::Settings;
use bytes::Bytes;
use holdfast_blocks::codec::base64;
use holdfast_blocks::keys::BlockName;
use holdfast_common::error::ClientError;
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb::{self, dump_record::Record};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::collections::HashSet;
use std::io::{self, BufRead, Read};

/// The longest lines have an attribute or inline data of 64 KiB, in base64.
const LINE_BYTES_MAX: u64 = 1 << 20;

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
    settings: Option<Box<Settings>>,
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
    imported: Option<Box<Imported>>,
    source: Option<Box<Source>>,
    slice: Option<u64>,
    pieces: u64,
    end: bool,
}

/// Where an imported piece has its bytes.
#[derive(Debug, Deserialize)]
struct Imported {
    slice: u64,
    source: u64,
    key: Option<String>,
    key_base64: Option<String>,
    version: String,
    size: u64,
    offset: u64,
}

#[derive(Debug, Deserialize)]
struct Source {
    id: u64,
    kind: String,
    url: String,
    options: BTreeMap<String, String>,
    needs_credentials: bool,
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
        if let Some(Imported { slice, source, key, key_base64, version, size, offset }) = self.imported.as_deref() {
            let (key, version) = (text(key.clone(), key_base64.clone())?, version.clone());
            let origin = Some(pb::Origin { source: *source, key, version, size: *size, offset: *offset }.into());
            let piece =
                pb::Piece { slice_id: *slice, slice_offset: self.from, slice_len: self.slice_len, origin, ..hole };
            return piece.is_checked(head.block_size).then_some(piece);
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

    /// Inode, name, quota, link, attribute or source.
    fn record(self) -> Option<Record> {
        if let Some(kind) = &self.kind {
            return self.attr(kind).map(Record::Inode);
        }
        if let Some(Source { id, kind, url, options, needs_credentials }) = self.source.map(|it| *it) {
            return Some(Record::Source(pb::Source { id, kind, url, options, needs_credentials, shown_bytes: 0 }));
        }
        let ino = self.ino;
        if let Some(parent) = self.parent {
            let name = text(self.name, self.name_base64)?;
            return Some(Record::Name(pb::DumpName { parent, name, ino, ..Default::default() }));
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
        // One check of the line is faster than one of each string.
        let text = std::str::from_utf8(text).map_err(|error| wrong(number, &error))?;
        let line: Line = serde_json::from_str(text).map_err(|error| wrong(number, &error))?;
        if let Some(format) = line.format {
            if format > FORMAT {
                let why = format!("the dump has format {format}, and this program knows {FORMAT}: use a newer one");
                return Err(wrong(number, &why));
            }
            if line.settings.as_ref().is_some_and(|settings| !settings.are_valid()) {
                return Err(wrong(number, &"the retention, the backup interval or a schedule is damaged"));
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
                settings: line.settings,
            };
            sink.head(known.clone())?;
            head = Some(known);
            continue;
        }
        let head = head.as_ref().ok_or_else(|| wrong(number, &"this is not a dump of `holdfast dump`"))?;
        if line.end {
            sink.extent(match is_whole {
                Some(true) => Extent::Whole,
                Some(false) => Extent::Part,
                None => census.extent()?,
            })?;
            sink.records(pieces.flush()?)?;
            return pieces.shared(|record| sink.records([record]));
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
            let piece = line.piece(head).filter(pieces::is_sound).ok_or_else(damaged)?;
            census.line(line.ino, order, &piece, head.block_size)?;
            sink.records(pieces.add(line.ino, order, piece)?)?;
        } else if let Some(slice) = line.slice {
            if is_whole.is_none() {
                census.shared(slice, line.pieces)?;
            }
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
    use crate::transfer::dump::lines::{Lines, head};
    use holdfast_blocks::keys::volume_prefix;
    use holdfast_proto::pb::FileKind;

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
            Record::Name(pb::DumpName { parent: 1, name: Bytes::from_static(b"\xff"), ino: 7, ..Default::default() }),
            Record::Xattr(pb::DumpXattr { ino: 7, name: "user.x".into(), value: Bytes::from_static(b"\0") }),
            Record::Symlink(pb::DumpSymlink { ino: 7, target: "../x".into() }),
            Record::Quota(pb::Quota { ino: 6, limits, ..Default::default() }),
            Record::Piece(pb::FilePiece { key, slice: Some(slice) }),
            Record::Piece(pb::FilePiece { key, slice: Some(inline) }),
        ];
        let mut text = format!("{}\n", head(&settings, &pb::DumpFrame { next_session: 9, ..Default::default() }));
        let removed = Record::Inode(pb::Attr { ino: 8, nlink: 0, ..attr });
        for line in records.iter().cloned().chain([removed]).flat_map(|record| lines.of(record)) {
            let written = serde_json::to_string(&line).expect("JSON");
            assert_eq!(written, serde_json::json!(line).to_string(), "the keys are sorted");
            text += &format!("{written}\n");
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

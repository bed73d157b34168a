//! Pure: the lines of a dump, one JSON object for each record of a volume. load/lines.rs reads them.

use holdfast_blocks::codec::base64;
use holdfast_blocks::codec::formats;
use holdfast_blocks::keys::{block_key, volume_prefix};
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb::{self, FileKind, dump_record::Record};
use serde::Serialize;
use serde_json::{Value, json};
use std::ops::Not;

/// Format 1 had no inline data, and format 2 no quotas.
pub(crate) const FORMAT: u32 = 5;
/// The format without imported files.
const UNIMPORTED_FORMAT: u32 = 4;
/// The format without `formats`, which older programs know.
const PLAIN_FORMAT: u32 = 3;

pub(crate) const KINDS: [(FileKind, &str); 7] = [
    (FileKind::Regular, "file"),
    (FileKind::Directory, "directory"),
    (FileKind::Symlink, "symlink"),
    (FileKind::Fifo, "fifo"),
    (FileKind::Socket, "socket"),
    (FileKind::Char, "character device"),
    (FileKind::Block, "block device"),
];

/// The first line.
pub(crate) fn head(settings: &pb::VolumeSettings, frame: &pb::DumpFrame) -> Value {
    let formats = settings.storage.as_ref().map(formats::options_of).unwrap_or_default();
    let format = if formats.is_empty() { PLAIN_FORMAT } else { UNIMPORTED_FORMAT };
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

/// One line. The kinds that every file has are no `Value`, which takes several times as long to make. Their keys are
/// sorted, as those of a `Value` are.
#[derive(Serialize)]
#[serde(untagged)]
pub enum Line {
    Inode {
        atime: Time,
        btime: Time,
        ctime: Time,
        gid: u32,
        ino: u64,
        kind: &'static str,
        mode: String,
        mtime: Time,
        nlink: u32,
        #[serde(skip_serializing_if = "Option::is_none")]
        quota: Option<u64>,
        rdev: u32,
        #[serde(skip_serializing_if = "Not::not")]
        read_only: bool,
        size: u64,
        uid: u32,
        #[serde(skip_serializing_if = "Not::not")]
        uncharged: bool,
    },
    Name {
        ino: u64,
        name: String,
        parent: u64,
    },
    /// The part of a piece that one object has.
    Block {
        crc32c: Option<u32>,
        from: u32,
        ino: u64,
        len: u32,
        object: String,
        offset: u64,
        order: u64,
        slice_len: u32,
    },
    Other(Value),
}

/// Seconds and nanoseconds.
type Time = Option<(i64, u32)>;

/// Turns records into lines. Knows where the objects are.
pub struct Lines {
    pub prefix: String,
    pub block_bytes: u32,
}

impl Lines {
    pub fn of(&self, record: Record) -> Vec<Line> {
        let other = match record {
            Record::Inode(attr) => return vec![inode(&attr)],
            Record::Name(pb::DumpName { ino, name, parent, .. }) => match std::str::from_utf8(&name) {
                Ok(name) => return vec![Line::Name { ino, name: name.to_owned(), parent }],
                Err(_) => json!({"ino": ino, "name_base64": base64::encode(&name), "parent": parent}),
            },
            Record::Symlink(link) => {
                let mut line = json!({"ino": link.ino});
                set_text(&mut line, "target", &link.target);
                line
            }
            Record::Xattr(xattr) => {
                let mut line = json!({"ino": xattr.ino, "value_base64": base64::encode(&xattr.value)});
                set_text(&mut line, "xattr", &xattr.name);
                line
            }
            Record::Shared(shared) => json!({"slice": shared.slice_id, "pieces": shared.pieces}),
            Record::Piece(slice) => return self.pieces(slice),
            Record::Source(pb::Source { id, kind, url, options, needs_credentials, .. }) => {
                let source = json!({
                    "id": id, "kind": kind, "url": url, "options": options, "needs_credentials": needs_credentials,
                });
                json!({"source": source})
            }
            Record::Quota(pb::Quota { ino, limits, .. }) => {
                let limits = limits.unwrap_or_default();
                json!({"ino": ino, "quota": ino, "capacity": limits.capacity_bytes, "inodes": limits.inodes_max})
            }
        };
        vec![Line::Other(other)]
    }

    /// One line for each object that has a part of the slice. A hole or an imported piece is one line without one.
    fn pieces(&self, file_slice: pb::FilePiece) -> Vec<Line> {
        let (key, slice) = (file_slice.key.unwrap_or_default(), file_slice.slice.unwrap_or_default());
        let offset = u64::from(key.chunk) * u64::from(CHUNK_BYTES) + u64::from(slice.chunk_offset);
        let pb::PieceKey { ino, order, .. } = key;
        let line = || json!({"ino": ino, "order": order, "offset": offset, "len": slice.len, "object": null});
        if slice.slice_id == 0 {
            return vec![Line::Other(line())];
        }
        if slice.is_inline() {
            let mut piece = line();
            piece["inline"] = slice.slice_id.into();
            piece["from"] = slice.slice_offset.into();
            piece["data_base64"] = base64::encode(&slice.data).into();
            return vec![Line::Other(piece)];
        }
        if let Some(pb::Origin { source, key, version, size, offset }) = slice.origin.as_deref() {
            let mut piece = line();
            piece["imported"] =
                json!({"slice": slice.slice_id, "source": source, "version": version, "size": size, "offset": offset});
            set_text(&mut piece["imported"], "key", key);
            piece["from"] = slice.slice_offset.into();
            piece["slice_len"] = slice.slice_len.into();
            return vec![Line::Other(piece)];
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
            let object = [&*self.prefix, &block_key(slice.slice_id, block, block_len)].concat();
            let (crc32c, offset) = (slice.checksum(block, self.block_bytes), offset + u64::from(done));
            pieces.push(Line::Block { crc32c, from, ino, len, object, offset, order, slice_len: slice.slice_len });
            done += len;
        }
        pieces
    }
}

fn inode(attr: &pb::Attr) -> Line {
    let kind = KINDS.iter().find(|(kind, _)| *kind == attr.kind()).map_or("file", |(_, name)| name);
    let pb::Attr { ino, uid, gid, nlink, rdev, size, read_only, uncharged, .. } = *attr;
    let [atime, btime, ctime, mtime] =
        [attr.atime, attr.btime, attr.ctime, attr.mtime].map(|time| time.map(|time| (time.sec, time.nsec)));
    let (mode, quota) = (format!("{:04o}", attr.mode), (attr.quota != 0).then_some(attr.quota));
    Line::Inode {
        atime,
        btime,
        ctime,
        gid,
        ino,
        kind,
        mode,
        mtime,
        nlink,
        quota,
        rdev,
        read_only,
        size,
        uid,
        uncharged,
    }
}

/// Sets `name`, or `name_base64` if the bytes are not UTF-8.
fn set_text(line: &mut Value, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => line[name] = text.into(),
        Err(_) => line[format!("{name}_base64")] = base64::encode(bytes).into(),
    }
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
        let pieces = json!(lines.pieces(pb::FilePiece { key: Some(key), slice: Some(slice) }));
        let told = |piece: &Value| (piece["offset"].as_u64(), piece["len"].as_u64(), piece["from"].as_u64());
        let begin = u64::from(CHUNK_BYTES) + 5;
        assert_eq!(told(&pieces[0]), (Some(begin), Some(34), Some(30)));
        assert_eq!(told(&pieces[1]), (Some(begin + 34), Some(26), Some(0)));
        assert_eq!(pieces[1]["object"], "v-01/chunks/0/0/7_1_36");
        let hole = pb::Piece { len: 60, ..Default::default() };
        assert!(json!(lines.pieces(pb::FilePiece { key: None, slice: Some(hole) }))[0]["object"].is_null());
    }

    #[test]
    fn names_that_are_no_text_survive() {
        let mut line = json!({});
        set_text(&mut line, "name", b"a");
        set_text(&mut line, "target", b"\xff");
        assert_eq!(line, json!({"name": "a", "target_base64": "/w=="}));
    }
}

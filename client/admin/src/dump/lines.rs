//! Pure: the lines of a dump, one JSON object for each record of a volume. load/lines.rs reads them.

use holdfast_blocks::codec::base64;
use holdfast_blocks::codec::formats;
use holdfast_blocks::keys::{block_key, volume_prefix};
use holdfast_proto::limits::CHUNK_BYTES;
use holdfast_proto::pb::{self, FileKind, dump_record::Record};
use serde_json::{Value, json};

/// Format 1 had no inline data, and format 2 no quotas.
pub const FORMAT: u32 = 5;
/// The format without imported files.
const UNIMPORTED_FORMAT: u32 = 4;
/// The format without `formats`, which older programs know.
const PLAIN_FORMAT: u32 = 3;

pub const KINDS: [(FileKind, &str); 7] = [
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
            Record::Source(pb::Source { id, kind, url, options, needs_credentials, .. }) => {
                let source = json!({
                    "id": id, "kind": kind, "url": url, "options": options, "needs_credentials": needs_credentials,
                });
                vec![json!({"source": source})]
            }
            Record::Quota(pb::Quota { ino, limits, .. }) => {
                let limits = limits.unwrap_or_default();
                vec![json!({"ino": ino, "quota": ino, "capacity": limits.capacity_bytes, "inodes": limits.inodes_max})]
            }
        }
    }

    /// One line for each object that has a part of the slice. A hole or an imported piece is one line without one.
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
        if let Some(pb::Origin { source, key, version, size, offset }) = slice.origin.as_deref() {
            let mut piece = line(0, slice.len);
            piece["imported"] =
                json!({"slice": slice.slice_id, "source": source, "version": version, "size": size, "offset": offset});
            set_text(&mut piece["imported"], "key", key);
            piece["from"] = slice.slice_offset.into();
            piece["slice_len"] = slice.slice_len.into();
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
}

//! The one ioctl by which commands ask a mount: its proofs, its pages, and requests that no command sends.

use holdfast_fuse::control;
use holdfast_proto::pb;
use holdfast_proto::pb::control_request::Ask;
use holdfast_tests::shared;
use prost::Message;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};

/// _IOWR('H', 32, [u8; 8192]).
const IOCTL: libc::Ioctl = 0xe000_4820;

/// Sends bytes as they are. None: the mount has answered.
fn errno_of(dir: &File, request: &[u8]) -> Option<i32> {
    let mut buffer = [0u8; 8192];
    buffer[..request.len()].copy_from_slice(request);
    // SAFETY: the number tells the kernel to read and write the size of the buffer.
    let done = unsafe { libc::ioctl(dir.as_raw_fd(), IOCTL, buffer.as_mut_ptr()) };
    io::Error::last_os_error().raw_os_error().filter(|_| done < 0)
}

#[test]
fn a_request_without_its_proofs_changes_nothing() {
    let path = shared::fresh_dir();
    fs::write(path.join("f"), "data").expect("writes");
    let ino = fs::metadata(path.join("f")).expect("is there").ino();
    let dir = File::open(&path).expect("opens");
    let clone = pb::CloneTreeRequest { name: "copy".into(), ..Default::default() };
    let changes = [
        Ask::RemoveTree(pb::RemoveTreeRequest { name: "f".into() }),
        Ask::CloneTree(clone.clone()),
        Ask::Relink(pb::RelinkOp { ino, new_name: "link".into(), ..Default::default() }),
        Ask::Untrash(pb::UntrashOp::default()),
    ];

    for ask in changes {
        let request = pb::ControlRequest { permit: 7, source: None, ask: Some(ask) };
        assert_eq!(errno_of(&dir, &request.encode_length_delimited_to_vec()), Some(libc::EPERM), "{request:?}");
    }
    let without_source = control::call(&dir, clone).expect_err("has a permit, but no source");
    assert_eq!(without_source.raw_os_error(), Some(libc::EXDEV));
    assert_eq!(fs::read_dir(&path).expect("lists").count(), 1);
    assert_eq!(fs::read(path.join("f")).expect("reads"), b"data");
}

#[test]
fn a_malformed_request_an_unknown_one_and_one_for_a_lost_page_are_told_apart() {
    let dir = File::open(shared::fresh_dir()).expect("opens");
    assert_eq!(errno_of(&dir, &[0xff; 16]), Some(libc::EINVAL));
    // Three bytes: an empty message in the field 100.
    assert_eq!(errno_of(&dir, &[3, 0xa2, 0x06, 0]), Some(libc::ENOTTY));
    let ask = Some(Ask::NextPage(pb::NextPageRequest { reply: 7, offset: 0 }));
    let request = pb::ControlRequest { ask, ..Default::default() };
    assert_eq!(errno_of(&dir, &request.encode_length_delimited_to_vec()), Some(libc::ESTALE));
}

#[test]
fn a_reply_of_several_pages_arrives_whole() {
    const PIECES: u32 = 900;
    let file = File::create(shared::fresh_dir().join("f")).expect("creates");
    for chunk in 0..PIECES {
        file.write_all_at(b"x", u64::from(chunk) << 26).expect("writes");
    }
    file.sync_all().expect("syncs");

    let layout = control::call(&file, pb::InfoRequest {}).expect("answers").layout.expect("a layout");

    assert!(layout.encoded_len() > 8192, "{} bytes", layout.encoded_len());
    let pieces: Vec<pb::Piece> = layout.pieces.into_iter().filter_map(|layout| layout.piece).collect();
    assert!(pieces.iter().map(|piece| piece.chunk).eq(0..PIECES));
    assert!(pieces.iter().all(|piece| piece.data.is_empty()), "a writer gets no inline data");
}

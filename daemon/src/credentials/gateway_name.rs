//! Pure: what the session of a gateway has in the place of a mount point. Nodes recognise a gateway by it, so it is
//! the same in all versions.

const WORD: &str = "gateway";

/// `protocol`: s3 or webdav.
pub fn of(protocol: &str, address: &str) -> String {
    format!("{protocol} {WORD} {address}")
}

pub fn is_one(mountpoint: &str) -> bool {
    let mut words = mountpoint.split(' ');
    matches!((words.next(), words.next()), (Some("s3" | "webdav"), Some(WORD)))
}

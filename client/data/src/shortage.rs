//! Lack of room is a passing state. The cluster commits accepted data beyond its limits. Data that the store
//! refuses, for lack of room or any other reason, waits here. So it does after its file is closed. New writes are
//! refused meanwhile.

use holdfast_blocks::object::ObjectError;
use holdfast_common::error::ClientError;
use holdfast_proto::FsErrno;
use std::time::Duration;

/// Between two attempts at a full store.
pub const FULL_PAUSE: Duration = Duration::from_millis(500);

pub fn is_lack_of_room(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(FsErrno::NoSpc | FsErrno::DQuot))
}

/// Whether the rules of the cluster refuse the data for good.
pub fn is_final(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused(_)) && !is_lack_of_room(error)
}

pub fn for_program(error: ObjectError) -> ClientError {
    if error.is_full() { FsErrno::NoSpc.into() } else { error.into() }
}

//! Adds what follows from `--token-file` to the line of a mount: its META, its map of users, and its buffers.

use super::flags::Args;
use super::line::Line;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_meta::token::Token;
use nix::unistd::{getegid, geteuid};

/// A proxy is shared, and a call waits for all that its mount has queued there.
const TRANSFERS: [(&str, &str); 3] = [("max-uploads", "8"), ("buffer-size", "40MiB"), ("read-ahead", "48MiB")];

/// # Errors
/// Usage: the token cannot be read, or is damaged.
pub fn settle(line: &mut Line, given: &Args) -> Result<(), ClientError> {
    let Some(path) = &given.token_file else { return Ok(()) };
    if path.metadata().is_ok_and(|file| !file.is_file()) {
        let why = "several processes of the mount read it, so it must be a regular file, and no pipe";
        return Err(ClientError::Usage(format!("--token-file {}: {why}", path.printable())));
    }
    let token = Token::read(path)?;
    line.or_meta(&token.url().to_string());
    for (flag, value) in TRANSFERS {
        line.or_flag(flag, Some(value.into()));
    }
    // The kernel checks permissions. So the files of the token's user must appear as those of whoever mounts.
    let maps = [("uidmap", geteuid().as_raw(), token.file().uid), ("gidmap", getegid().as_raw(), token.file().gid)];
    for (name, local, in_volume) in maps.into_iter().filter(|(_, local, in_volume)| local != in_volume) {
        line.or_option(name, &format!("{local}:{in_volume}"));
    }
    Ok(())
}

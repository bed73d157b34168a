//! Paths of this machine where a command wants a volume, or a path in one.

use holdfast_common::error::ClientError;
use holdfast_daemon::logging::journal;
use holdfast_daemon::process::machine;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_fuse::table;
use holdfast_meta::url::MetaUrl;
use holdfast_proto::limits::volume_name_ok;
use std::path::Path;

/// A bare word is always the name of a volume, even if a directory has that name.
fn is_path(word: &str) -> bool {
    matches!(word, "." | "..") || word.starts_with('/') || (word.contains('/') && !word.contains(':'))
}

/// The volume that is mounted on exactly this directory. One below it would seem to limit the command to that tree.
pub fn volume_at(word: &str) -> Option<MetaUrl> {
    if !is_path(word) {
        return None;
    }
    let mounts = table::read().ok()?;
    let dir = std::path::absolute(word).ok()?;
    // Resolving links may wait for a mount that hangs, so the path is first tried as it is.
    let mount = table::find(&mounts, &dir).or_else(|| table::find(&mounts, &table::resolve(&dir).ok()?))?;
    if mount.is_holdfast() { mount.source.parse().ok() } else { None }
}

/// As `MetaUrl::from_arg_or_env`, but the argument may also be a mount point.
///
/// # Errors
/// Usage, with what to do.
pub fn meta(arg: Option<&str>) -> Result<MetaUrl, ClientError> {
    let Some(path) = arg.filter(|word| is_path(word)) else { return named_or_default(arg) };
    volume_at(path).ok_or_else(|| {
        ClientError::Usage(format!(
            "META \"{path}\" is not the mount point of a volume in a cluster: name one, or write holdfast://HOST/VOLUME"
        ))
    })
}

/// The nodes of a volume's name, and the default volume, are in the machine's file.
fn named_or_default(arg: Option<&str>) -> Result<MetaUrl, ClientError> {
    let needs_file = arg.is_none_or(volume_name_ok);
    MetaUrl::from_arg_or_env(arg)
        .map_err(|error| machine::refusal().filter(|_| needs_file).map_or(error, ClientError::Failed))
}

/// Warns if a path in a volume begins with a mount point. The volume may have such a path, so it is no error.
pub fn warn_if_on_mount(path: &Path) {
    let mounts = table::read().unwrap_or_default();
    let around = mounts.iter().rfind(|mount| mount.is_holdfast() && path.starts_with(&mount.dir));
    if let Some(mount) = around.filter(|mount| mount.dir.parent().is_some()) {
        journal::print_remark(&format!(
            "holdfast: warning: {} is read from the root of the volume: if you mean the path on this machine, leave \
             out the mount point {}",
            path.printable(),
            mount.dir.printable()
        ));
    }
}

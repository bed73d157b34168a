//! Changes the options of the mount that `attach` makes. They are kept in `VOLUME.env`, which the mount's unit reads.

use super::files::{replace, sync_dir};
use super::{Layout, Service, Services, refuse};
use crate::installation::setup::read;
use holdfast_common::error::{ClientError, Failed};
use holdfast_daemon::env_file;
use nix::errno::Errno;
use std::path::{Path, PathBuf};

const VARIABLE: &str = "HOLDFAST_MOUNT_OPTIONS";
const FILE_MODE: u32 = 0o644;

/// Mounts the volume anew with `options`. If that fails, the file and the mount are as before.
pub(super) fn change(
    layout: &Layout,
    volume: &str,
    options: &str,
    services: &mut dyn Services,
) -> Result<(), ClientError> {
    let file = layout.config.join(format!("{volume}.env"));
    let before = if file.exists() { read(&file)? } else { String::new() };
    let after = with_options(&before, options)?;
    if value_in(&after, VARIABLE).as_deref() != Some(options) {
        return refuse(format!("nothing was changed: {} ends within a value: correct it", file.display()));
    }
    let save = |text: &str| replace(&file, text, FILE_MODE).and_then(|()| sync_dir(&layout.config));
    let service = Service::Mount(volume.to_owned());
    let was_mounted = services.is_mounted(volume);

    save(&after)?;
    let dir = value_in(&before, "HOLDFAST_MOUNTPOINT").map_or_else(|| layout.mount_point(volume), PathBuf::from);
    if was_mounted && let Err(error) = unmount_unused(&dir) {
        save(&before)?;
        return Err(error);
    }
    if services.restart(&service).is_ok() {
        return Ok(());
    }

    save(&before)?;
    let log = services.log_of(&service);
    let restored = if was_mounted { services.restart(&service) } else { services.stop(&service) };
    match restored {
        Ok(()) => refuse(format!("the mount does not start with these options, so it keeps its old ones: see {log}")),
        Err(_) => refuse(format!("the mount starts with neither the new options nor the old ones: see {log}")),
    }
}

/// The stop of a unit would cut off the programs that use its mount. The kernel refuses a plain unmount instead.
fn unmount_unused(dir: &Path) -> Result<(), ClientError> {
    match nix::mount::umount(dir) {
        Ok(()) => Ok(()),
        Err(Errno::EBUSY) => refuse(format!(
            "nothing was changed: {0} is in use: stop the programs that `fuser -vm {0}` lists, or try `holdfast remount`",
            dir.display()
        )),
        Err(errno) => Err(Failed::new(dir.display(), std::io::Error::from(errno)).into()),
    }
}

fn value_in(text: &str, name: &str) -> Option<String> {
    let settings: Vec<_> = env_file::parse(text).flatten().collect();
    env_file::value_of(&settings, name).map(|setting| setting.value.clone())
}

/// Appends the setting, because the last one counts. Only the lines that this function has written are removed.
fn with_options(text: &str, options: &str) -> Result<String, ClientError> {
    let is_special = |letter: char| letter.is_control() || "\"\\$`".contains(letter);
    if options.is_empty() || options.contains(is_special) {
        let advice = "give a list such as allow_other,noatime, without control characters, \", \\, $ or `";
        return Err(ClientError::Usage(format!("the options {options:?} cannot be kept: {advice}")));
    }
    let start = format!("{VARIABLE}=\"");
    let is_own = |line: &str| line.strip_prefix(&start).is_some_and(|value| value.ends_with('"'));
    let kept: String = text.lines().filter(|line| !is_own(line)).flat_map(|line| [line, "\n"]).collect();
    Ok(format!("{kept}{start}{options}\"\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_options_win_and_the_operators_lines_stay() {
        let own = "# ours\nHOLDFAST_MOUNT_OPTIONS=ro\nHOLDFAST_MOUNTPOINT=/srv";
        let first = with_options(own, "noatime").expect("is plain");
        let second = with_options(&first, "cache-dir=/my cache").expect("is plain");
        assert_eq!(second, format!("{own}\nHOLDFAST_MOUNT_OPTIONS=\"cache-dir=/my cache\"\n"));
        assert_eq!(value_in(&second, VARIABLE).as_deref(), Some("cache-dir=/my cache"));
    }

    #[test]
    fn options_cannot_add_a_setting() {
        for options in ["", "ro\nHOLDFAST_META=other", "ro\"", "cache-dir=$HOME", "ro\\"] {
            assert!(matches!(with_options("", options), Err(ClientError::Usage(_))), "{options:?}");
        }
    }
}

//! Changes the options of the mount that `attach` makes. They are kept in `VOLUME.env`, which the mount's unit reads.

use super::files::{replace, sync_dir, value_in};
use super::layout::breaks_quotes;
use super::{Layout, Mounts, Service, refuse};
use crate::installation::setup::read;
use holdfast_common::error::ClientError;
use std::path::{Path, PathBuf};

const VARIABLE: &str = "HOLDFAST_MOUNT_OPTIONS";
const FILE_MODE: u32 = 0o644;
const STAGE: &str = "stage-size";
/// Options that limit what the mount shows, who may use it, or how much a crash may cost. None is dropped unasked.
const PROTECTIONS: &str = "subdir token-file at ro noexec sync dirsync root_squash anonuid anongid uidmap gidmap \
                           allow_other=false context fscontext defcontext rootcontext";

/// Mounts the volume anew with `options`, once the old mount has saved all data. If that fails, the old options stay.
/// `unset`: the protections that the mount may lose.
pub(super) fn change(
    layout: &Layout,
    volume: &str,
    options: &str,
    unset: &[String],
    mounts: &mut dyn Mounts,
) -> Result<(), ClientError> {
    let file = layout.config.join(format!("{volume}.env"));
    let before = if file.exists() { read(&file)? } else { String::new() };
    let after = with_options(&before, options)?;
    if value_in(&after, VARIABLE).as_deref() != Some(options) {
        return refuse(format!("nothing was changed: {} ends within a value: correct it", file.display()));
    }
    let old_options = value_in(&before, VARIABLE).unwrap_or_default();
    if let Some(word) = dropped_protection(&old_options, options, unset) {
        let name = name_of(word);
        return refuse(format!(
            "nothing was changed: the mount has the option {word}, and your list lacks it: add it, or pass --unset {name}"
        ));
    }
    let service = Service::Mount(volume.to_owned());
    if !mounts.uses_variable(&service, VARIABLE)? {
        return refuse(format!("nothing was changed: a drop-in gives holdfast@{volume} a command without ${VARIABLE}"));
    }

    mounts.ignore_interruptions();
    // A stage may have data of a mount that was killed. Only a mount with the old options uploads that.
    let names_stage = |word: &str| name_of(word) == STAGE;
    let may_have_stage = old_options.split(',').any(names_stage) && !unset.iter().any(|name| names_stage(name));
    if may_have_stage && !mounts.is_mounted(volume) && mounts.restart(&service).is_err() {
        let log = mounts.log_of(&service);
        return refuse(format!(
            "nothing was changed: the old mount does not start to upload its stage: see {log}, or pass --unset {STAGE}"
        ));
    }
    let dependents = mounts.dependents(&service)?;
    let dir = value_in(&before, "HOLDFAST_MOUNTPOINT").map_or_else(|| layout.mount_point(volume), PathBuf::from);
    let save = |text: &str| replace(&file, text, FILE_MODE).and_then(|()| sync_dir(&layout.config));
    let switched = switch(volume, &dir, (&before, &after), &save, mounts);
    if mounts.is_mounted(volume) {
        dependents.iter().try_for_each(|unit| mounts.start_unit(unit))?;
    }
    switched
}

/// Replaces the mount and the text of its file. If the new mount does not start, both go back.
fn switch(
    volume: &str,
    dir: &Path,
    (before, after): (&str, &str),
    save: &dyn Fn(&str) -> Result<(), ClientError>,
    mounts: &mut dyn Mounts,
) -> Result<(), ClientError> {
    let service = Service::Mount(volume.to_owned());
    let was_mounted = mounts.is_mounted(volume);
    if was_mounted && let Err(error) = mounts.unmount(dir) {
        return refuse(format!("the old options stay, because `holdfast umount` fails: {error}"));
    }
    save(after)?;
    if mounts.restart(&service).is_ok() {
        return Ok(());
    }

    save(before)?;
    let log = mounts.log_of(&service);
    let restored = if was_mounted { mounts.restart(&service) } else { mounts.stop(&service) };
    match restored {
        Ok(()) => refuse(format!("the mount does not start with these options, so it keeps its old ones: see {log}")),
        Err(_) => refuse(format!("the mount starts with neither the new options nor the old ones: see {log}")),
    }
}

/// The name of an option, in the spelling of the manual. `allow_other=false` and `allow_other` have the same.
fn name_of(word: &str) -> String {
    let name = word.split_once('=').map_or(word, |(name, _)| name);
    match name {
        "read-only" | "read_only" => "ro".to_owned(),
        "token_file" | "stage_size" => name.replace('_', "-"),
        "allow-other" | "root-squash" => name.replace('-', "_"),
        _ => name.to_owned(),
    }
}

/// The first protection of the `old` list that neither the `new` one nor `unset` names.
fn dropped_protection<'a>(old: &'a str, new: &str, unset: &[String]) -> Option<&'a str> {
    let named: Vec<String> = new.split(',').chain(unset.iter().map(String::as_str)).map(name_of).collect();
    let is_protection = |word: &str| {
        let is_it = |protection: &str| protection == name_of(word) || protection == word.replace('-', "_");
        PROTECTIONS.split_whitespace().any(is_it)
    };
    old.split(',').find(|word| is_protection(word) && !named.contains(&name_of(word)))
}

/// Appends the setting, because the last one counts. Only the lines that this function has written are removed.
fn with_options(text: &str, options: &str) -> Result<String, ClientError> {
    if options.is_empty() || options.contains(breaks_quotes) {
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
    fn a_protection_is_dropped_only_by_name() {
        let old = "allow_other,read-only,subdir=/pub,noatime";
        assert_eq!(dropped_protection(old, "ro,writeback", &[]), Some("subdir=/pub"));
        assert_eq!(dropped_protection(old, "subdir=/other", &[]), Some("read-only"));
        assert_eq!(dropped_protection(old, "subdir=/other", &["ro".to_owned()]), None);
        assert_eq!(dropped_protection("allow_other=false", "noatime", &[]), Some("allow_other=false"));
        assert_eq!(dropped_protection("allow_other=false", "allow_other", &[]), None);
    }

    #[test]
    fn options_cannot_add_a_setting() {
        for options in ["", "ro\nHOLDFAST_META=other", "ro\"", "cache-dir=$HOME", "ro\\"] {
            assert!(matches!(with_options("", options), Err(ClientError::Usage(_))), "{options:?}");
        }
    }
}

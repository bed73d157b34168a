//! Pure: which flags of `holdfast mount` are also options of `-o` and of fstab.

use clap::{Arg, Command};
use std::ffi::OsString;

/// Flags that say how the command runs. They are no options of the mount, and neither are hidden ones.
const OF_COMMAND: [&str; 3] = ["background", "options", "update-fstab"];

/// The flags that are also options, with their names.
pub fn own_options(command: &Command) -> impl Iterator<Item = (&str, &Arg)> {
    let named = command.get_arguments().filter_map(|flag| Some((flag.get_long()?, flag)));
    named.filter(|(name, flag)| !flag.is_hide_set() && !OF_COMMAND.contains(name))
}

/// The argument that turns off a switch which `-o` may have turned on. None: the switch is no option.
pub(crate) fn turning_off(command: &Command, switch: &str) -> Option<OsString> {
    own_options(command).any(|(name, _)| name == switch).then(|| format!("--options={switch}=false").into())
}

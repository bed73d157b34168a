//! Pure: switches with a value, as programs in Go take them: `--writeback=true`, `--writeback=false`, `-d=true`.

use crate::mount_options::turning_off;
use crate::values::truth;
use clap::{Arg, ArgAction, Command};
use std::ffi::OsString;

/// The arguments as clap takes them: a switch that is on has no value, and one that is off is left out. The last word
/// about a switch counts.
pub(crate) fn without_values(mut args: Vec<OsString>, program: impl FnOnce() -> Command) -> Vec<OsString> {
    // Building the description of all commands takes time.
    if args.iter().all(|arg| valued(arg).is_none()) {
        return args;
    }
    let program = program();
    let rest = args.split_off(args.iter().position(|arg| arg == "--").unwrap_or(args.len()));
    let (mut command, mut words, mut off) = (&program, Vec::<OsString>::new(), Vec::new());
    for arg in args {
        command = command.find_subcommand(&arg).unwrap_or(command);
        let (word, is_on) = valued(&arg).unwrap_or((arg.to_str().unwrap_or_default(), true));
        let is_switch = |flag: &&Arg| matches!(flag.get_action(), ArgAction::SetTrue) && is_named(flag, word);
        let Some(switch) = command.get_arguments().find(is_switch) else {
            words.push(arg);
            continue;
        };
        words.retain(|earlier| !earlier.to_str().is_some_and(|earlier| is_named(switch, earlier)));
        if is_on {
            words.push(word.into());
        } else if command.get_name() == "mount" {
            off.extend(switch.get_long().and_then(|long| turning_off(command, long)));
        }
    }
    [words, off, rest].concat()
}

/// A flag whose value is on or off.
fn valued(arg: &OsString) -> Option<(&str, bool)> {
    let (word, value) = arg.to_str()?.split_once('=')?;
    word.starts_with('-').then_some((word, truth(value)?))
}

fn is_named(flag: &Arg, word: &str) -> bool {
    match word.strip_prefix("--") {
        Some(long) => flag.get_long() == Some(long),
        None => flag.get_short().is_some_and(|short| word.chars().eq(['-', short])),
    }
}

//! Pure: what people type who come from JuiceFS. Flags that ask for nothing are left out, and the others are answered
//! with what does the same here. The tables of docs/juicefs.md are the only list of them.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::ffi::OsString;

const PAGE: &str = include_str!("../../docs/juicefs.md");
/// What the page says of a word that exists here.
pub const SAME: &str = "the same";
/// How it begins for a flag that is left out.
pub const IGNORED: &str = "ignored";

/// What the page says of a flag of a command, and whether a value follows an ignored flag. "": of the command itself.
pub fn look_up(command: &str, flag: &str) -> Option<(&'static str, bool)> {
    PAGE.lines().find_map(|line| {
        let [_, commands, flags, here, _] = line.split('|').map(str::trim).collect::<Vec<_>>()[..] else { return None };
        let has_value = flags.contains(&format!("`{flag} X`"));
        let has_flag = has_value || flags.contains(&format!("`{flag}`")) || (flag.is_empty() && flags.is_empty());
        (has_flag && commands.split(", ").any(|name| name == command || name == "any")).then_some((here, has_value))
    })
}

/// The command or flag that clap does not know.
fn unknown_word(error: &clap::Error) -> Option<&str> {
    let context = match error.kind() {
        ErrorKind::UnknownArgument => ContextKind::InvalidArg,
        ErrorKind::InvalidSubcommand => ContextKind::InvalidSubcommand,
        _ => return None,
    };
    let ContextValue::String(word) = error.get(context)? else { return None };
    word.split('=').next()
}

/// Parses the arguments of a command, without the flags that ask for nothing.
///
/// # Errors
/// The error of clap, and the counterpart of the word that it does not know.
pub fn parse<P: clap::Parser>(
    mut args: Vec<OsString>,
    command: &str,
) -> Result<P, (clap::Error, Option<&'static str>)> {
    loop {
        let error = match P::try_parse_from(&args) {
            Ok(parsed) => return Ok(parsed),
            Err(error) => error,
        };
        let Some(word) = unknown_word(&error) else { return Err((error, None)) };
        let found = look_up(command, if word == command { "" } else { word }).filter(|(here, _)| *here != SAME);
        let place = args.iter().position(|arg| arg.to_string_lossy().split('=').next() == Some(word));
        match (found, place) {
            (Some((here, has_value)), Some(at)) if here.starts_with(IGNORED) => {
                let count = if has_value && args[at] == word { 2 } else { 1 };
                args.drain(at..args.len().min(at + count));
            }
            _ => return Err((error, found.map(|(here, _)| here))),
        }
    }
}

//! Pure: what people type who come from JuiceFS. Flags that ask for nothing are left out, and the others are answered
//! with what does the same here. juicefs_table.rs is the only list of them.

use super::switches;
use crate::juicefs_table::{self, Kind};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::ffi::OsString;

pub use juicefs_table::SAME;

/// How its text begins for a flag that is left out.
pub const IGNORED: &str = "ignored";

/// What the table says of a flag of a command, and whether a value follows an ignored flag. "": of the command itself.
pub fn look_up(command: &str, flag: &str) -> Option<(&'static str, bool)> {
    juicefs_table::find(command, flag).map(|(row, has_value)| (row.here, has_value))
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
pub fn parse<P: clap::Parser>(args: Vec<OsString>, command: &str) -> Result<P, (clap::Error, Option<&'static str>)> {
    let mut args = switches::without_values(args, P::command);
    loop {
        let error = match P::try_parse_from(&args) {
            Ok(parsed) => return Ok(parsed),
            Err(error) => error,
        };
        let Some(word) = unknown_word(&error) else { return Err((error, None)) };
        let found = juicefs_table::find(command, if word == command { "" } else { word });
        let Some((row, has_value)) = found.filter(|(row, _)| row.kind != Kind::Same) else { return Err((error, None)) };
        let place = args.iter().position(|arg| arg.to_string_lossy().split('=').next() == Some(word));
        let value = |at: usize| args[at].to_str()?.split_once('=').map(|(_, value)| value);
        let Some(at) = place.filter(|at| row.asks_for_nothing(value(*at))) else { return Err((error, Some(row.here))) };
        let count = if has_value && args[at] == word { 2 } else { 1 };
        args.drain(at..args.len().min(at + count));
    }
}

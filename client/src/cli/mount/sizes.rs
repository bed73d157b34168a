//! Sizes of a mount as people write them who come from JuiceFS: there a number without a unit is MiB, and the cache is
//! on a disk. A size is read that way only if it makes no sense as bytes, or as memory.
//!
//! The result is written into the command line, so the background process and fstab get sizes with their units.

use super::flags::Args;
use super::line::Line;
use crate::cli::flags::cache::{CACHE_MIN, memory_bytes};
use crate::cli::flags::cache_dirs;
use crate::cli::size;
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;

const MIB: u64 = 1 << 20;
const STAGE_MIN: u64 = MIB;
/// Two blocks of the smallest size.
const BUFFER_MIN: u64 = 128 << 10;
/// Fewer bytes than this are possible, but rarely meant.
const USUAL_MIN: u64 = 16 * MIB;

/// Gives the sizes their units, and the cache its disk. `given` is the parsed line. Returns what the user should know.
///
/// # Errors
/// Usage: the cache fits nowhere.
pub fn settle(line: &mut Line, given: &Args) -> Result<Vec<String>, ClientError> {
    let (memory, dirs, mut notes) = (memory_bytes(), &given.cache.cache_dir, Vec::new());
    add_unit(line, "buffer-size", BUFFER_MIN.min(memory / MIB), &mut notes);
    add_unit(line, "stage-size", STAGE_MIN, &mut notes);
    let in_mib = add_unit(line, "cache-size", CACHE_MIN, &mut notes);
    let bytes = in_mib.or(given.cache.cache_size).unwrap_or_default();
    let (cache, machine) = (size::show(bytes), size::show(memory));
    if dirs.is_empty() && (in_mib.is_some() || bytes > memory) {
        let dir = cache_dirs::default()?;
        let why = in_mib.map_or_else(|| format!("the machine has {machine} of memory"), |_| "as in JuiceFS".to_owned());
        let place = dir.printable();
        notes.push(format!("the cache of {cache} is on disk in {place} ({why}); --cache-dir chooses another place"));
        line.set("cache-dir", dir);
    } else if cache_dirs::is_none(dirs) && bytes > memory {
        let why = format!("a cache of {cache} does not fit into {machine} of memory");
        return Err(ClientError::Usage(format!("{why}: lower --cache-size, or name a directory with --cache-dir")));
    }
    if in_mib.is_some() && given.writeback && given.stage_size.is_none() {
        notes.push("--writeback keeps data in memory until its upload; --stage-size lets it wait on the disk".into());
    }
    Ok(notes)
}

/// Takes a number without a unit for MiB, if it is less than `bytes_min`. Returns that size.
fn add_unit(line: &mut Line, flag: &str, bytes_min: u64, notes: &mut Vec<String>) -> Option<u64> {
    let text = line.value(flag)?.trim().to_owned();
    let number = text.parse::<f64>().ok().filter(|number| *number > 0.0 && *number < USUAL_MIN as f64)?;
    if number >= bytes_min as f64 {
        let shown = size::show(number as u64);
        notes.push(format!("{flag}={text} is a number of bytes, {shown}; write {text}MiB if you mean that"));
        line.set(flag, format!("{text}B"));
        return None;
    }
    let with_unit = format!("{text}MiB");
    let bytes = size::parse(&with_unit).ok()?;
    notes.push(format!("{flag}={text} has no unit, and is taken as {with_unit} ({})", size::show(bytes)));
    line.set(flag, with_unit);
    Some(bytes)
}

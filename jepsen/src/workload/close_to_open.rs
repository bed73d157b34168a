//! Close-to-open: each thread writes whole versions of its own file, and reads the files of all threads.

use super::{Scene, Workload, about};
use crate::run::recorder::Done;
use crate::run::world::{World, ending_of_call, errno_name};
use rand::RngExt;
use serde_json::{Value, json};
use std::fs::{File, OpenOptions};
use std::os::fd::IntoRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

const DIR: &str = "close-to-open";
const PAUSE: Duration = Duration::from_millis(25);
/// Offsets at which a version is written: within one object (4 MiB), at its end, and in the next.
const STAMPS: [u64; 6] = [0, 4096, 1 << 20, (4 << 20) - 4096, 4 << 20, 5 << 20];
const STAMP_BYTES: usize = 4096;

pub struct CloseToOpen;

impl Workload for CloseToOpen {
    fn name(&self) -> &'static str {
        "close-to-open"
    }

    fn thread_count(&self, world: &World) -> u64 {
        world.plain_mounts().len() as u64 * 2
    }

    fn work(&self, scene: &Scene, thread: u64) {
        let mounts = scene.world.plain_mounts();
        let number_of_mount = thread as usize % mounts.len();
        let mount = &mounts[number_of_mount];
        let dir = scene.home(mount, DIR);
        let threads = self.thread_count(&scene.world);
        let (mut dice, mut log) = (scene.dice(thread), scene.recorder.client_log());
        let mut number = 0;
        while scene.goes_on() {
            scene.pause(about(PAUSE, &mut dice));
            let _in_use = mount.in_use();
            if dice.random_ratio(1, 3) {
                number += 1;
                let (file, version) = (format!("f{thread}"), (thread + 1) * 1_000_000 + number);
                log.record("write", json!({"file": file, "version": version, "mount": number_of_mount}), || {
                    write(&dir.join(&file), version).map_or_else(|error| unsure(&error), |()| Done::Ok(json!({})))
                });
            } else {
                let file = format!("f{}", dice.random_range(0..threads));
                log.record("read", json!({"file": file, "mount": number_of_mount}), || match read(&dir.join(&file)) {
                    Ok(versions) => Done::Ok(json!({"versions": versions})),
                    // Nobody wrote the file yet.
                    Err(error) if error.raw_os_error() == Some(libc::ENOENT) => {
                        Done::Ok(json!({"versions": vec![Value::Null; STAMPS.len()]}))
                    }
                    Err(error) => ending_of_call(&error),
                });
            }
        }
    }
}

/// A failed write may have happened in part, and become visible later.
fn unsure(error: &std::io::Error) -> Done {
    Done::Info(errno_name(error))
}

fn write(path: &Path, version: u64) -> std::io::Result<()> {
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
    for at in STAMPS {
        let stamp = version.to_le_bytes().repeat(STAMP_BYTES / 8);
        file.write_all_at(&stamp, at)?;
    }
    // Dropping the file would ignore the result of close(2), which matters here.
    nix::unistd::close(file.into_raw_fd()).map_err(|errno| std::io::Error::from_raw_os_error(errno as i32))
}

fn read(path: &Path) -> std::io::Result<Vec<Value>> {
    let file = File::open(path)?;
    let one = |at: u64| {
        let mut bytes = [0; STAMP_BYTES];
        let got = file.read_at(&mut bytes, at)?;
        Ok(stamp(&bytes[..got], STAMP_BYTES))
    };
    STAMPS.into_iter().map(one).collect()
}

/// The version in a block of `len` bytes. A list of versions if the block has parts of several: a kernel may return
/// that to a read during a write.
pub(super) fn stamp(bytes: &[u8], len: usize) -> Value {
    let mut versions: Vec<Value> = Vec::new();
    for number in bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes) {
        let version = if number == 0 { Value::Null } else { json!(number) };
        if !versions.contains(&version) {
            versions.push(version);
        }
    }
    match versions.len() {
        0 => Value::Null,
        // The file ends within the block, which no writer does.
        _ if bytes.len() < len => json!(format!("{} bytes of {versions:?}", bytes.len())),
        1 => versions.remove(0),
        _ => versions.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_is_of_the_versions_that_are_in_it() {
        let of = |version: u64, count: usize| version.to_le_bytes().repeat(count);
        let stamp = |bytes: &[u8]| stamp(bytes, STAMP_BYTES);
        let (whole, half) = (STAMP_BYTES / 8, STAMP_BYTES / 16);
        assert_eq!(stamp(&of(7, whole)), json!(7));
        assert_eq!(stamp(&[of(7, half), of(8, half)].concat()), json!([7, 8]));
        assert_eq!(stamp(&[of(7, half), of(0, half)].concat()), json!([7, null]));
        assert_eq!((stamp(&[]), stamp(&of(0, whole))), (Value::Null, Value::Null));
        assert!(stamp(&of(7, half)).is_string());
    }
}

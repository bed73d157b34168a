//! The line of a mount in fstab(5). All other lines stay as they are.

use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::files::atomic_file;
use holdfast_daemon::text::printable::{AsPrintable, is_obeyed};
use holdfast_vfs::process::mounts::unescape;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Options for fstab. At boot the mount waits for the cluster, and the boot does not wait for the mount.
const FOR_BOOT: [&str; 3] = ["_netdev", "nofail", "x-systemd.mount-timeout=infinity"];

/// Adds the mount to fstab, or replaces the line that mounts on the same directory.
///
/// # Errors
/// Failed, naming the file.
pub fn update(fstab: &Path, source: &str, dir: &Path, options: &[String]) -> Result<(), ClientError> {
    let doing = format!("cannot update {}", fstab.printable());
    let old = match std::fs::read_to_string(fstab) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        read => read.context(&doing)?,
    };
    let options: Vec<&str> = FOR_BOOT.into_iter().chain(options.iter().map(String::as_str)).collect();
    let fields = [source.as_ref(), dir.as_os_str(), "holdfast".as_ref(), options.join(",").as_ref()].map(escape);
    let new = with_line(&old, &format!("{} 0 0", fields.join(" ")), dir);
    if new == old {
        return Ok(());
    }
    // Write a new file and rename it: a machine that stops half-way must still boot.
    let part = atomic_file::beside(fstab, 0o666).context(&doing)?;
    if let Ok(metadata) = std::fs::metadata(fstab) {
        part.as_file().set_permissions(metadata.permissions()).context(&doing)?;
    }
    Ok(atomic_file::persist(part, &new, fstab).context(&doing)?)
}

/// Writes as octal escapes what would end a field or a line, or be taken for an escape. See fstab(5).
fn escape(field: &OsStr) -> String {
    let octal = |bytes: &[u8]| bytes.iter().map(|byte| format!("\\{byte:03o}")).collect::<String>();
    let mut escaped = String::new();
    for chunk in field.as_bytes().utf8_chunks() {
        for letter in chunk.valid().chars() {
            if is_obeyed(letter) || matches!(letter, ' ' | '\\') {
                escaped += &octal(letter.to_string().as_bytes());
            } else {
                escaped.push(letter);
            }
        }
        escaped += &octal(chunk.invalid());
    }
    escaped
}

fn with_line(fstab: &str, line: &str, dir: &Path) -> String {
    let same_place = |old: &str| {
        let mut fields = old.split_ascii_whitespace();
        let (source, target, kind) = (fields.next(), fields.next(), fields.next());
        let is_at_dir = target.is_some_and(|target| unescape(target.as_bytes()) == dir.as_os_str());
        !source.is_some_and(|source| source.starts_with('#')) && is_at_dir && kind == Some("holdfast")
    };
    let mut lines: Vec<&str> = fstab.lines().filter(|old| !same_place(old)).collect();
    lines.push(line);
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_of_the_same_place_is_replaced_and_all_others_stay() {
        let old =
            "# c\n/dev/a / ext4 defaults 0 1\nholdfast://old:1/v /mnt holdfast ro 0 0\nx /mnt/b holdfast ro 0 0\n";
        let new = with_line(old, "holdfast://new:1/v /mnt holdfast rw 0 0", Path::new("/mnt"));
        assert_eq!(
            new,
            "# c\n/dev/a / ext4 defaults 0 1\nx /mnt/b holdfast ro 0 0\nholdfast://new:1/v /mnt holdfast rw 0 0\n"
        );
        assert_eq!(with_line("", "line", Path::new("/mnt")), "line\n");
    }
}

//! Explains a mount that AppArmor may have denied. The kernel says only EACCES.

use std::fs;
use std::io;

/// Advice for an error of mount(2) or of fusermount3. None: AppArmor cannot be its cause.
pub(super) fn advice(error: &io::Error) -> Option<String> {
    // fusermount3 reports its errno only as text.
    let is_denied = error.kind() == io::ErrorKind::PermissionDenied || error.to_string().contains("Permission denied");
    let is_enabled = fs::read("/sys/module/apparmor/parameters/enabled").is_ok_and(|value| value.starts_with(b"Y"));
    if !is_denied || !is_enabled {
        return None;
    }
    let label = fs::read_to_string("/proc/self/attr/apparmor/current").unwrap_or_default();
    advice_for(&label, nix::unistd::geteuid().is_root())
}

/// `label`: the profile of this process with its mode, or "unconfined".
fn advice_for(label: &str, is_root: bool) -> Option<String> {
    let remedy = match label.trim().strip_suffix(" (enforce)") {
        Some(profile) => format!(
            "The AppArmor profile {profile} of this process may forbid mounts. Start a container with \
             `--security-opt apparmor=unconfined`, or a pod with `appArmorProfile: {{type: Unconfined}}`"
        ),
        None if is_root => return None,
        None => "The AppArmor profile of fusermount3 may forbid this directory, also in a container. Mount below your \
                 home directory, /mnt or /tmp, or allow the directory in the host's /etc/apparmor.d/local/fusermount3"
            .to_owned(),
    };
    Some(format!("{remedy}. `journalctl -k -g apparmor` on the host shows what was denied"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_names_the_profile_that_can_have_denied_the_mount() {
        assert!(advice_for("docker-default (enforce)\n", true).is_some_and(|text| text.contains("docker-default of")));
        assert!(advice_for("unconfined\n", false).is_some_and(|text| text.contains("of fusermount3")));
        assert_eq!(advice_for("docker-default (complain)\n", true), None);
    }
}

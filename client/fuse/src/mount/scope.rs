//! Gives a mount in the background a scope of systemd, which stops before the network does. Without one, nothing waits
//! for the mount's process at a shutdown: a mount unit has stopped as soon as its directory is unmounted.

use holdfast_common::random;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_vfs::process::{Status, shares_mount_namespace};
use std::path::Path;
use std::process::{Command, Stdio};

/// As the unit holdfast@. Mounts with `_netdev` stop before remote-fs-pre.target, and so do the services that use them.
const PROPERTIES: [&str; 4] = [
    "After=network.target network-online.target",
    "Wants=remote-fs-pre.target",
    "Before=remote-fs-pre.target",
    "TimeoutStopSec=300",
];
/// A node on this machine must outlive the mount. Without `_netdev`, the boot may wait for the mount before the node.
const AFTER_NODE: &str = "After=metad.service";
/// Later versions of systemd-run replace `$NAME` in arguments, unless they get a flag that earlier ones refuse.
const VERBATIM: [&[&str]; 2] = [&["--expand-environment=no"], &[]];

/// A command that becomes `program` in a new scope. None: start it where this process is.
/// `is_kept`: the caller's parent looks after the mount, as a service does.
pub fn command(program: &Path, dir: &Path, is_kept: bool) -> Option<Command> {
    if !program.exists() || !wants_scope(is_kept) {
        return None;
    }
    let scope = |flags: &[&str]| {
        let mut command = Command::new("systemd-run");
        command.args(["--scope", "--quiet", "--collect", "--no-ask-password"]).args(flags);
        command
    };
    let works = |flags: &&[&str]| {
        let status = scope(flags).arg("true").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
        status.is_ok_and(|status| status.success())
    };
    let mut command = scope(VERBATIM.into_iter().find(works)?);
    let is_late = !is_helper() || std::env::args_os().any(|arg| arg.to_string_lossy().contains("_netdev"));
    for property in PROPERTIES.into_iter().chain(is_late.then_some(AFTER_NODE)) {
        command.args(["--property", property]);
    }
    command.arg(format!("--unit=holdfast-mount-{:08x}.scope", random::number() as u32));
    command.arg(format!("--description=Holdfast mount {}", dir.printable()));
    command.arg("--").arg(program);
    Some(command)
}

/// A service that runs `holdfast mount -d` keeps the process: its limits and its order are meant for the mount.
fn wants_scope(is_kept: bool) -> bool {
    // A container may see the machine's /run, or its processes.
    let has_systemd =
        Path::new("/run/systemd/system").is_dir() && Status::read(1).is_ok_and(|init| init.is_called("systemd"));
    // A mount in a namespace of its own ends with the unit that has made the namespace.
    let is_of_machine = nix::unistd::geteuid().is_root() && has_systemd && shares_mount_namespace(1);
    let is_kept = is_kept || std::env::var_os("INVOCATION_ID").is_some();
    is_of_machine && (is_helper() || !is_kept)
}

/// Whether mount(8) has started this process.
fn is_helper() -> bool {
    std::env::args_os().next().is_some_and(|called| Path::new(&called).ends_with(super::HELPER))
}

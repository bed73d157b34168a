//! What this mount cannot see of its callers in /proc. docs/use/containers.md has the same list as the log.

use holdfast_vfs::process::{self, Status, system_call};

/// /proc/self/ns/pid in the first pid namespace (PROC_PID_INIT_INO).
const FIRST_PID_NAMESPACE: &str = "pid:[4026531836]";
/// Its bit in capabilities(7).
const SYS_PTRACE: u64 = 1 << 19;

const COST_WITHOUT_DETAILS: &str = "after a truncation on another machine, an unlocked SEEK_END may use the old \
    size; RWF_APPEND may overwrite another machine's appends; F_OFD_SETLKW may fail with EDEADLK; a lost lock may \
    fence all programs; the change log misses a writer's death; \
    .stats, .config and .accesslog need the prefix .jfs";
const COST_IF_HIDDEN: &str = "they are fenced whenever a lock is lost; `holdfast clone`, `rmr` and `summary` ignore \
    their supplementary groups; a write may clear set-group-ID of a file; the kernel caches no names; \
    kill -9 does not end their calls in an outage";

pub(super) fn is_in_first_pid_namespace() -> bool {
    std::fs::read_link("/proc/self/ns/pid").is_ok_and(|name| name.as_os_str() == FIRST_PID_NAMESPACE)
}

/// Which processes of the mount's own pid namespace are missing in /proc, and the remedy.
pub(super) fn hidden_by_proc() -> Option<&'static str> {
    if !process::has_own_proc() {
        return Some("any process, because /proc belongs to another pid namespace (mount a new /proc)");
    }
    Status::read(1).is_err().then_some("the processes of other users, because /proc has hidepid (add CAP_SYS_PTRACE)")
}

fn has_ptrace_capability() -> bool {
    let status = Status::read(std::process::id()).ok();
    let effective = status.and_then(|status| u64::from_str_radix(status.field("CapEff")?, 16).ok());
    effective.is_some_and(|capabilities| capabilities & SYS_PTRACE != 0)
}

/// A security module can override the capability. Yama treats the keeper like any caller, so the mount tries that one.
fn why_protected() -> Option<&'static str> {
    process::has_own_proc().then_some(())?;
    if !has_ptrace_capability() {
        return Some("it lacks CAP_SYS_PTRACE");
    }
    system_call::are_protected(std::os::unix::process::parent_id())
        .then_some("a security module forbids that, as Yama does with kernel.yama.ptrace_scope=3")
}

/// Logs one line for each limit. A mount in the foreground, as in a container, shows only warnings.
pub(super) fn log_limits() {
    let outside = "processes outside of its pid namespace (run it in the pid namespace of its users)";
    let outside = (!is_in_first_pid_namespace()).then_some(outside);
    for hidden in hidden_by_proc().into_iter().chain(outside) {
        tracing::warn!("this mount cannot see {hidden}. For those callers: {COST_IF_HIDDEN}; {COST_WITHOUT_DETAILS}");
    }
    let Some(cause) = why_protected() else { return };
    let protected = format!("the system calls and open files of some processes, because {cause}");
    let line = format!("this mount cannot see {protected}. For those callers: {COST_WITHOUT_DETAILS}");
    // An ordinary user cannot add the capability.
    if nix::unistd::geteuid().is_root() {
        tracing::warn!("{line}");
    } else {
        tracing::info!("{line}");
    }
}

//! Scheduling priority of this process. A late heartbeat can cost an election, and so can a thread that holds a lock
//! while another process has its processor. So all threads run before other processes, except for work that nobody
//! waits for.

/// Above other processes. A lower value that was set already (systemd's Nice=) is kept.
const NODE: libc::c_int = -10;
/// The same as other processes, and not lower, because a checkpoint holds locks for moments.
const UNHURRIED: libc::c_int = 0;

/// Raises the priority of the calling thread and of all threads that it starts. This needs CAP_SYS_NICE.
pub(crate) fn raise() {
    // SAFETY: reads the priority of the calling thread, which 0 stands for.
    let now = unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) };
    if now >= 0 && !set(NODE) {
        tracing::info!(
            "no permission to raise the priority, which may cost elections: grant CAP_SYS_NICE, or set Nice= in the unit"
        );
    }
}

/// Lowers the priority of the calling thread.
pub(crate) fn lower() {
    set(UNHURRIED);
}

/// False: not permitted. Lowering is always permitted.
fn set(nice: libc::c_int) -> bool {
    // SAFETY: changes the priority of the calling thread only, which 0 stands for.
    unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, nice) == 0 }
}

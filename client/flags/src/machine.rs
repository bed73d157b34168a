//! Defaults for all commands of a machine, from /etc/holdfast/client.env.

/// Sets the variables that the environment lacks. Call this while the process has only one thread.
pub fn load() {
    holdfast_daemon::process::machine::load();
}

/// What the file says of a variable now.
pub fn setting(name: &str) -> Option<String> {
    holdfast_daemon::process::machine::setting(name)
}

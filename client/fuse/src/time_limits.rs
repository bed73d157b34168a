//! Settings of the kernel that limit how long a call may wait. A call of a mount waits for a lock, or for the end of an
//! outage, for any time.

use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeLimit {
    /// The kernel ends a mount whose request takes so many seconds.
    RequestMax(u16),
    /// The same, unless the mount asks for another time.
    RequestDefault,
    /// The kernel crashes if a thread cannot be interrupted for so many seconds.
    HungTask(u64),
}

/// The limits that this machine has.
pub fn read() -> Vec<TimeLimit> {
    limits_of(|name| std::fs::read_to_string(format!("/proc/sys/{name}")).ok()?.trim().parse().ok())
}

fn limits_of(setting: impl Fn(&str) -> Option<u64>) -> Vec<TimeLimit> {
    let if_set = |name| setting(name).filter(|value| *value > 0);
    let max = if_set("fs/fuse/max_request_timeout").map(|seconds| u16::try_from(seconds).unwrap_or(u16::MAX));
    let default = if_set("fs/fuse/default_request_timeout").map(|_| TimeLimit::RequestDefault);
    let hung_task = if_set("kernel/hung_task_panic").and(if_set("kernel/hung_task_timeout_secs"));
    [max.map(TimeLimit::RequestMax).or(default), hung_task.map(TimeLimit::HungTask)].into_iter().flatten().collect()
}

impl TimeLimit {
    /// Its name for sysctl(8).
    pub fn setting(self) -> &'static str {
        match self {
            TimeLimit::RequestMax(_) => "fs.fuse.max_request_timeout",
            TimeLimit::RequestDefault => "fs.fuse.default_request_timeout",
            TimeLimit::HungTask(_) => "kernel.hung_task_panic",
        }
    }

    /// The longest time that a mount can ask for. None: this is no limit of FUSE.
    pub(crate) fn longest_request(self) -> Option<Duration> {
        let is_of_fuse = !matches!(self, TimeLimit::HungTask(_));
        is_of_fuse.then(|| Duration::from_secs(self.seconds()))
    }

    fn seconds(self) -> u64 {
        match self {
            TimeLimit::RequestMax(seconds) => seconds.into(),
            TimeLimit::RequestDefault => u16::MAX.into(),
            TimeLimit::HungTask(seconds) => seconds,
        }
    }

    pub fn problem(self) -> String {
        let effect = if self.longest_request().is_some() { "ends a mount" } else { "can crash this machine" };
        let (setting, seconds) = (self.setting(), self.seconds());
        format!(
            "{setting} is set, so the kernel {effect} if a program waits {seconds} s for a lock, the cluster or the \
             store"
        )
    }

    pub fn remedy(self) -> String {
        let afterwards = if self.longest_request().is_some() { ", and mount again" } else { "" };
        format!("set {} to 0{afterwards}", self.setting())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits(settings: &[(&str, u64)]) -> Vec<TimeLimit> {
        limits_of(|name| settings.iter().find(|(end, _)| name.ends_with(end)).map(|(_, value)| *value))
    }

    #[test]
    fn only_settings_that_can_end_a_wait_count() {
        assert_eq!(limits(&[("hung_task_panic", 0), ("timeout_secs", 120), ("max_request_timeout", 0)]), []);
        assert_eq!(limits(&[("hung_task_panic", 1), ("timeout_secs", 0)]), []);
        assert_eq!(limits(&[("hung_task_panic", 1), ("timeout_secs", 120)]), [TimeLimit::HungTask(120)]);
        assert_eq!(limits(&[("default_request_timeout", 5)]), [TimeLimit::RequestDefault]);
        assert_eq!(limits(&[("default_request_timeout", 5), ("max_request_timeout", 9)]), [TimeLimit::RequestMax(9)]);
    }
}

//! Limits the link of a member of a `Net` to 2 Mbit/s in each direction. Needs root and tc(8).

use crate::net::Net;
use crate::process::{self, Ended};
use std::process::Command;

const LIMIT: &str = "root tbf rate 2mbit burst 16k latency 100ms";

/// The link is slow until this is dropped.
#[derive(Debug)]
pub struct SlowLink {
    /// The member's namespace, in which its end of the link is eth0.
    space: String,
    /// The bridge's end.
    link: String,
}

impl SlowLink {
    pub fn start(net: &Net, id: u64) -> SlowLink {
        let slow = SlowLink { space: net.space(id), link: net.link(id) };
        slow.at_member(&format!("qdisc add dev eth0 {LIMIT}")).ok("tc");
        slow.at_bridge(&format!("qdisc add dev {} {LIMIT}", slow.link)).ok("tc");
        slow
    }

    /// Bytes that the member has sent since the start.
    pub fn sent_bytes(&self) -> u64 {
        self.counter("Sent")
    }

    /// How often a packet of the member had to wait.
    pub fn delayed_count(&self) -> u64 {
        self.counter("overlimits")
    }

    fn counter(&self, name: &str) -> u64 {
        let text = self.at_member("-statistics qdisc show dev eth0").ok("tc").stdout;
        let value = text.split_whitespace().skip_while(|word| *word != name).nth(1);
        value.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("tc shows no {name}: {text}"))
    }

    fn at_member(&self, args: &str) -> Ended {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.space)).arg("tc").args(args.split(' '));
        process::run(command)
    }

    fn at_bridge(&self, args: &str) -> Ended {
        let mut command = Command::new("tc");
        command.args(args.split(' '));
        process::run(command)
    }
}

impl Drop for SlowLink {
    fn drop(&mut self) {
        self.at_member("qdisc del dev eth0 root");
        self.at_bridge(&format!("qdisc del dev {} root", self.link));
    }
}

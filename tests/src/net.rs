//! A separate network for a cluster: a network namespace for each node and some clients, joined by a bridge, with
//! packet filters between them. Needs root, ip(8) and nft(8).

use crate::name_server::NameServer;
use crate::process::{self, Leftover};
use std::fmt::Write as _;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

/// Networks that can exist at once on this machine.
const NUMBERS: u32 = 250;
/// Those of networks with names. Their bridges are in namespaces, so the bridges cannot reserve the numbers.
const NAMED_NUMBERS: Range<u32> = NUMBERS..256;
/// In a network with names, this process is a member too.
pub(crate) const HARNESS: u64 = 0;
/// Members are nodes 1, 2, ..., and clients from this number on.
const CLIENTS: u64 = 100;

/// The namespaces of one cluster. Removed when dropped.
#[derive(Debug)]
pub struct Net {
    number: u32,
    node_count: u64,
    client_count: u64,
    /// Only if the nodes have host names.
    name_server: Option<NameServer>,
}

/// A fault for the packets of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Rule {
    /// Drops packets from these members.
    DropFrom(Vec<u64>),
    /// Drops packets to these members.
    DropTo(Vec<u64>),
    /// Drops packets to this TCP port from these members, or from everybody if none is named. Connections that the
    /// member itself opened go on.
    DropCalls { port: u16, from: Vec<u64> },
    /// Drops this percentage of all packets, both ways.
    Lose(u32),
    /// Resets connections from and to these members.
    Reset(Vec<u64>),
    /// Drops packets to this TCP port: nobody can call the member, but its own calls are answered.
    ClosePort(u16),
    /// Drops packets of more than 1400 bytes from these members, as a link with too small an MTU does.
    DropLargeFrom(Vec<u64>),
}

impl Rule {
    /// Cuts a member off from these, both ways.
    pub fn apart_from(ids: &[u64]) -> Vec<Rule> {
        vec![Rule::DropFrom(ids.to_vec()), Rule::DropTo(ids.to_vec())]
    }
}

/// Runs ip(8) with these arguments, and expects success.
pub fn ip(args: &str) {
    let mut command = Command::new("ip");
    command.args(args.split(' '));
    process::run(command).ok("ip");
}

/// Uses no pipe: `spawn_with_own_fds` in another thread could copy its writing end, and the pipe would never close.
fn succeeds(args: &str) -> bool {
    let mut command = Command::new("ip");
    command.args(args.split(' ')).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

fn enter(space: &str) {
    let space = std::fs::File::open(format!("/run/netns/{space}")).expect("the namespace");
    nix::sched::setns(space, nix::sched::CloneFlags::CLONE_NEWNET).expect("setns");
}

impl Net {
    pub fn new(node_count: u64, client_count: u64) -> Net {
        // Creating the bridge reserves the number, so two test runs never share one. Successive networks get different
        // numbers, because the kernel removes the links of a deleted namespace only after a while.
        static MADE_COUNT: AtomicU32 = AtomicU32::new(0);
        let from = std::process::id().wrapping_mul(7).wrapping_add(MADE_COUNT.fetch_add(1, Ordering::Relaxed));
        let free = |number: &u32| succeeds(&format!("link add hfbr{number} type bridge"));
        let number = (0..NUMBERS)
            .map(|step| (from + step) % NUMBERS)
            .find(free)
            .expect("all network numbers are taken: remove old hfbr* links with ip(8)");
        Net::around_bridge(number, node_count, client_count)
    }

    /// A network whose nodes have host names. The calling thread moves into a namespace of it for good, so that it can
    /// resolve them. Call it before this process starts other threads that connect or start programs.
    pub fn with_names(node_count: u64, client_count: u64) -> Net {
        let free = |number: &u32| succeeds(&format!("netns add hfns{number}-{HARNESS}"));
        let number = { NAMED_NUMBERS }.find(free).expect("all networks are taken: remove old hfns25* with ip(8)");
        enter(&format!("hfns{number}-{HARNESS}"));
        ip("link set lo up");
        ip(&format!("link add hfbr{number} type bridge"));
        let mut net = Net::around_bridge(number, node_count, client_count);
        let nodes: Vec<u64> = (1..=node_count).collect();
        let members: Vec<u64> = net.members().chain([HARNESS]).collect();
        net.name_server = Some(NameServer::start(&net, &nodes, &members));
        net
    }

    fn around_bridge(number: u32, node_count: u64, client_count: u64) -> Net {
        let net = Net { number, node_count, client_count, name_server: None };
        process::register(Leftover::Network(number));
        let bridge = net.bridge();
        ip(&format!("addr add 10.213.{number}.254/24 dev {bridge}"));
        ip(&format!("link set {bridge} up"));
        for id in net.members() {
            let (space, link) = (net.space(id), net.link(id));
            ip(&format!("netns add {space}"));
            ip(&format!("link add {link} type veth peer name eth0 netns {space}"));
            ip(&format!("link set {link} master {bridge} up"));
            ip(&format!("-n {space} addr add {}/24 dev eth0", net.host(id)));
            ip(&format!("-n {space} link set eth0 up"));
            ip(&format!("-n {space} link set lo up"));
        }
        net
    }

    /// All nodes and clients.
    pub fn members(&self) -> impl Iterator<Item = u64> + use<> {
        (1..=self.node_count).chain((0..self.client_count).map(Net::client))
    }

    /// Member number of a client. Clients are counted from 0.
    pub fn client(number: u64) -> u64 {
        CLIENTS + number
    }

    pub(crate) fn bridge(&self) -> String {
        format!("hfbr{}", self.number)
    }

    /// Name of the bridge's end of a member's link.
    pub(crate) fn link(&self, id: u64) -> String {
        format!("hfv{}-{id}", self.number)
    }

    /// Name for a TAP device that replaces `link` at the bridge.
    pub(crate) fn tap(&self, id: u64) -> String {
        format!("hft{}-{id}", self.number)
    }

    /// Name of a member's namespace.
    pub fn space(&self, id: u64) -> String {
        format!("hfns{}-{id}", self.number)
    }

    /// Address of a member. This process can reach it.
    pub fn host(&self, id: u64) -> String {
        format!("10.213.{}.{id}", self.number)
    }

    /// Host name of a node, in a network with names.
    pub fn name(&self, id: u64) -> String {
        format!("meta{id}.holdfast.test")
    }

    /// Only in a network with names.
    pub fn name_server(&self) -> &NameServer {
        self.name_server.as_ref().expect("a network with names")
    }

    /// Address of this process, as members see it.
    pub fn outside(&self) -> String {
        format!("10.213.{}.254", self.number)
    }

    /// Wraps `command` to run in a member's namespace. It keeps its process id and sees the mounts of this process.
    pub fn inside(&self, id: u64, command: &Command) -> Command {
        let mut inside = Command::new("nsenter");
        inside.arg(format!("--net=/run/netns/{}", self.space(id))).arg(command.get_program()).args(command.get_args());
        process::copy_env(command, &mut inside);
        inside
    }

    /// From now on, new sockets of the calling thread are in a member's namespace.
    pub fn enter(&self, id: u64) {
        enter(&self.space(id));
    }

    /// Silently drops packets between node `id` and its peers. Clients still reach the node.
    pub fn cut_from_peers(&self, id: u64) {
        let peers: Vec<_> = (1..=self.node_count).filter(|peer| *peer != id).collect();
        self.apply(id, &Rule::apart_from(&peers));
    }

    /// Replaces all faults of a member.
    pub fn apply(&self, id: u64, rules: &[Rule]) {
        let hosts = |ids: &[u64]| ids.iter().map(|&id| self.host(id)).collect::<Vec<_>>().join(", ");
        let (mut comes, mut goes) = (String::new(), String::new());
        for rule in rules {
            let (on_input, on_output) = match rule {
                Rule::DropFrom(ids) => (format!("ip saddr {{ {} }} counter drop", hosts(ids)), String::new()),
                Rule::DropTo(ids) => (String::new(), format!("ip daddr {{ {} }} counter drop", hosts(ids))),
                Rule::DropCalls { port, from } => {
                    let from = if from.is_empty() { String::new() } else { format!("ip saddr {{ {} }} ", hosts(from)) };
                    (format!("{from}tcp dport {port} counter drop"), String::new())
                }
                Rule::Lose(percent) => {
                    let lose = format!("numgen random mod 100 < {percent} counter drop");
                    (lose.clone(), lose)
                }
                Rule::ClosePort(port) => (format!("tcp dport {port} counter drop"), String::new()),
                Rule::DropLargeFrom(ids) => {
                    (format!("ip saddr {{ {} }} meta length > 1400 counter drop", hosts(ids)), String::new())
                }
                Rule::Reset(ids) => {
                    let reset = "meta l4proto tcp counter reject with tcp reset";
                    (format!("ip saddr {{ {} }} {reset}", hosts(ids)), format!("ip daddr {{ {} }} {reset}", hosts(ids)))
                }
            };
            let _ = writeln!(comes, "    {on_input}");
            let _ = writeln!(goes, "    {on_output}");
        }
        let chain = |hook: &str, rules: &str| {
            format!("  chain {hook} {{\n    type filter hook {hook} priority 0; policy accept;\n{rules}  }}\n")
        };
        let table = format!("table inet fault {{\n{}{}}}\n", chain("input", &comes), chain("output", &goes));
        // Adding the table first lets the deletion succeed if there was none.
        self.nft(id, &format!("add table inet fault\ndelete table inet fault\n{table}"));
    }

    /// From now on, a member reaches only these addresses (IP:PORT). Healing does not change that.
    pub fn confine(&self, id: u64, addrs: &[&str]) {
        let allowed = addrs.iter().map(|addr| addr.replace(':', " . ")).collect::<Vec<_>>().join(", ");
        let rule = format!("ip daddr . tcp dport {{ {allowed} }} accept");
        let chain = format!("chain output {{ type filter hook output priority 0; policy drop; {rule}; }}");
        self.nft(id, &format!("table inet confinement {{\n{chain}\n}}\n"));
    }

    pub fn heal(&self, id: u64) {
        self.nft(id, "add table inet fault\ndelete table inet fault\n");
    }

    /// Number of packets that a member's rules have matched.
    pub fn met_count(&self, id: u64) -> u64 {
        let mut list = Command::new("nft");
        list.args(["list", "table", "inet", "fault"]);
        let text = process::run(self.inside(id, &list)).stdout;
        let counts = text.split("counter packets ").skip(1).filter_map(|rest| rest.split(' ').next());
        counts.filter_map(|count| count.parse::<u64>().ok()).sum()
    }

    fn nft(&self, id: u64, text: &str) {
        let mut command = Command::new("nft");
        command.args(["-f", "-"]);
        let mut command = self.inside(id, &command);
        // A file, for the reason that `succeeds` gives.
        let rules = tempfile::tempfile().expect("a file for the rules");
        rules.write_all_at(text.as_bytes(), 0).expect("writes the rules");
        let status = command.stdin(rules).status().expect("nft(8): install nftables");
        assert!(status.success(), "nft(8) refused these rules:\n{text}");
    }
}

/// Removes whatever is left of the network with this number.
pub(crate) fn remove(number: u32) {
    let spaces = std::fs::read_dir("/run/netns").into_iter().flatten().flatten();
    let names = spaces.map(|entry| entry.file_name().to_string_lossy().into_owned());
    for space in names.filter(|name| name.starts_with(&format!("hfns{number}-"))) {
        succeeds(&format!("netns del {space}"));
    }
    succeeds(&format!("link del hfbr{number}"));
}

impl Drop for Net {
    fn drop(&mut self) {
        remove(self.number);
        process::unregister(&Leftover::Network(self.number));
    }
}

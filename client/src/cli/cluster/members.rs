//! `holdfast cluster add` and `remove`: record a change of the members, and print its progress. The cluster makes the
//! change by itself, even if this command stops.

use crate::cli::flags::gone::GoneFlag;
use crate::cli::flags::split;
use crate::cli::output::Output;
use crate::cli::terminal::confirmed;
use crate::cli::tls::TlsFlags;
use crate::cli::{ClusterFlags, block_on};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::counted::counted;
use holdfast_daemon::text::units;
use holdfast_meta::admin::{Change, change as ask_for, cluster_status, leader_of};
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb;
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::{Duration, Instant};

const ADD_EXAMPLES: &str = "\
The new node first copies all log entries, without a vote. When it has nearly caught up with the leader, it votes.
Start it before or after this command, with an empty data directory, without --init, and with at least one member
among its --peers.

Examples:
  $ holdfast cluster add holdfast://10.0.0.1:9460/ 2=10.0.0.2:9460
  node 2 is recorded; waiting for it at 10.0.0.2:9460
  node 2 is a learner: 48213 entries to go
  node 2 votes; voters are 1, 2
  $ holdfast cluster add 3=10.0.0.3:9460 --no-wait        # with HOLDFAST_META

End with an odd number of nodes: with two, the loss of either one stops the cluster. If you interrupt this command,
the cluster still adds the node.

Exit codes: 0 the node votes; 1 refused, or not within --timeout (the cluster goes on); 2 wrong usage.";

const REMOVE_EXAMPLES: &str = "\
Refused if the remaining members that answer would be no quorum. A leader hands over leadership first. Stop the node
afterwards; its data directory is useless then. If a node only lost its disk, do not remove it: start it with an empty
data directory.

Examples:
  $ holdfast cluster remove holdfast://10.0.0.1:9460/ 3 --yes
  node 3 is being removed
  node 3 is removed; voters are 1, 2

Exit codes: 0 removed; 1 refused, or not within --timeout (the cluster goes on); 2 wrong usage.";

/// How often the leader is asked for the progress.
const POLL: Duration = Duration::from_millis(100);
/// Minimum time between two lines about entries to go.
const TELL: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub struct Waiting {
    /// Do not wait; the cluster goes on by itself
    #[arg(long)]
    pub no_wait: bool,
    /// Seconds to wait
    #[arg(long, value_name = "SECONDS", value_parser = units::whole_seconds, default_value = "600")]
    pub timeout: u64,
    /// Print JSON, one object per line
    #[arg(long)]
    pub json: bool,
    #[command(flatten)]
    pub tls: TlsFlags,
}

#[derive(Debug, clap::Args)]
#[command(after_help = ADD_EXAMPLES, override_usage = "holdfast cluster add [OPTIONS] [META] <ID=HOST:PORT>")]
pub struct AddArgs {
    /// META [default: $HOLDFAST_META], and the new node: its id, and the address where others reach it
    #[arg(value_name = "META> <ID=HOST:PORT", num_args = 1..=2, required = true)]
    pub words: Vec<String>,
    #[command(flatten)]
    pub waiting: Waiting,
}

#[derive(Debug, clap::Args)]
#[command(after_help = REMOVE_EXAMPLES, override_usage = "holdfast cluster remove [OPTIONS] [META] <ID>")]
pub struct RemoveArgs {
    /// META [default: $HOLDFAST_META], and the id of the node
    #[arg(value_name = "META> <ID", num_args = 1..=2, required = true)]
    pub words: Vec<String>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub gone: GoneFlag,
    #[command(flatten)]
    pub waiting: Waiting,
}

fn load(meta: Option<String>, tls: &TlsFlags) -> Result<MetaConfig, ClientError> {
    Ok(ClusterFlags { meta, tls: tls.clone() }.load()?.1)
}

fn parse_node(word: &str) -> Result<(u64, String), ClientError> {
    let parts = word.split_once('=').and_then(|(id, addr)| Some((parse_id(id)?, holdfast_meta::url::with_port(addr))));
    let port_ok = |addr: &str| addr.rsplit_once(':').is_some_and(|(h, p)| !h.is_empty() && p.parse::<u16>().is_ok());
    match parts.filter(|(_, addr)| port_ok(addr)) {
        Some(node) => Ok(node),
        None => {
            Err(ClientError::Usage(format!("\"{word}\" is not a node: write it as ID=HOST:PORT, e.g. 4=10.0.0.4:9460")))
        }
    }
}

fn parse_id(word: &str) -> Option<u64> {
    word.parse().ok().filter(|id| *id > 0)
}

/// # Errors
/// One line that names what to do.
pub fn add(args: &AddArgs) -> Result<ExitCode, ClientError> {
    let (meta, word) = split(&args.words);
    let (id, addr) = parse_node(word)?;
    let config = load(meta, &args.waiting.tls)?;
    block_on(change(&config, Change::AddNode { id, addr }, &args.waiting))
}

/// # Errors
/// One line that names what to do.
pub fn remove(args: &RemoveArgs) -> Result<ExitCode, ClientError> {
    let (meta, word) = split(&args.words);
    let id = parse_id(word);
    let id = id.ok_or_else(|| ClientError::Usage(format!("\"{word}\" is not a node id: ids are numbers from 1")))?;
    let config = load(meta, &args.waiting.tls)?;
    if !args.yes && !confirmed(&format!("remove node {id} from the cluster?"))? {
        return Err(ClientError::Failed("nothing was changed".to_owned()));
    }
    block_on(async {
        if args.gone.if_exists
            && let Some(gone @ Stage::Gone(_)) = current_stage(&config, id).await
        {
            Output { json: args.waiting.json }.change(false, gone.json(id), &format!("node {id} is no member"));
            return Ok(ExitCode::SUCCESS);
        }
        change(&config, Change::RemoveNode { id }, &args.waiting).await
    })
}

/// None: the cluster has no leader.
async fn current_stage(config: &MetaConfig, id: u64) -> Option<Stage> {
    leader_of(&cluster_status(config).await).map(|leader| stage(leader, id))
}

async fn change(config: &MetaConfig, change: Change, waiting: &Waiting) -> Result<ExitCode, ClientError> {
    let (id, adds) = match &change {
        Change::AddNode { id, .. } => (*id, true),
        Change::RemoveNode { id } => (*id, false),
        _ => return ask_for(config, change).await.map(|()| ExitCode::SUCCESS),
    };
    let output = Output { json: waiting.json };
    let before = current_stage(config, id).await;
    ask_for(config, change).await?;
    let has_changed = match before {
        None | Some(Stage::Gone(_)) => true,
        Some(Stage::Leaves) => adds,
        Some(_) => !adds,
    };
    let deadline = Instant::now() + Duration::from_secs(waiting.timeout);
    let mut teller = Teller { output, has_changed, last: None };
    loop {
        let views = cluster_status(config).await;
        if let Some(leader) = leader_of(&views) {
            let stage = stage(leader, id);
            teller.tell(id, &stage, Instant::now());
            if waiting.no_wait || (adds && matches!(stage, Stage::Votes(_))) || matches!(stage, Stage::Gone(_)) {
                return Ok(ExitCode::SUCCESS);
            }
        }
        if Instant::now() >= deadline {
            let text =
                format!("not done after {} s; the cluster goes on: see `holdfast cluster status`", waiting.timeout);
            return Err(ClientError::Failed(text));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// The progress of a change, as the leader reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Stage {
    /// The node is recorded, but has not answered yet. Its address.
    Awaited(String),
    /// The node came back with another disk. Its old membership is being removed.
    Returns,
    /// The node is a learner. Entries to go.
    Learns(u64),
    /// The node votes. All voters.
    Votes(Vec<u64>),
    Leaves,
    /// The node is removed. All voters.
    Gone(Vec<u64>),
}

fn stage(leader: &pb::NodeStatus, id: u64) -> Stage {
    let voters = || leader.members.iter().filter(|member| member.voter).map(|member| member.id).collect();
    let Some(member) = leader.members.iter().find(|member| member.id == id) else {
        return Stage::Gone(voters());
    };
    match member.state.as_str() {
        "voter" => Stage::Votes(voters()),
        "learner" => Stage::Learns(leader.last_log.saturating_sub(member.matched)),
        "returning" => Stage::Returns,
        "leaving" => Stage::Leaves,
        _ => Stage::Awaited(member.addr.clone()),
    }
}

fn list(ids: &[u64]) -> String {
    ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

impl Stage {
    fn line(&self, id: u64) -> String {
        match self {
            Stage::Awaited(addr) => format!("node {id} is recorded; waiting for it at {addr}"),
            Stage::Returns => format!("node {id} comes back with another disk; its old membership is being removed"),
            Stage::Learns(entries) => format!("node {id} is a learner: {} to go", counted(entries, "entry", "entries")),
            Stage::Votes(voters) => format!("node {id} votes; voters are {}", list(voters)),
            Stage::Leaves => format!("node {id} is being removed"),
            Stage::Gone(voters) => format!("node {id} is removed; voters are {}", list(voters)),
        }
    }

    fn json(&self, id: u64) -> Value {
        match self {
            Stage::Awaited(addr) => json!({ "node": id, "stage": "awaited", "addr": addr }),
            Stage::Returns => json!({ "node": id, "stage": "returns" }),
            Stage::Learns(entries) => json!({ "node": id, "stage": "learns", "entries_to_go": entries }),
            Stage::Votes(voters) => json!({ "node": id, "stage": "votes", "voters": voters }),
            Stage::Leaves => json!({ "node": id, "stage": "leaves" }),
            Stage::Gone(voters) => json!({ "node": id, "stage": "gone", "voters": voters }),
        }
    }
}

/// Prints each change of the progress once.
struct Teller {
    output: Output,
    /// Whether this command has asked for something new.
    has_changed: bool,
    last: Option<(Stage, Instant)>,
}

impl Teller {
    fn is_news(&self, stage: &Stage, now: Instant) -> bool {
        match (&self.last, stage) {
            (Some((Stage::Learns(before), at)), Stage::Learns(left)) => {
                left != before && now.duration_since(*at) >= TELL
            }
            (Some((before, _)), _) => before != stage,
            (None, _) => true,
        }
    }

    fn tell(&mut self, id: u64, stage: &Stage, now: Instant) {
        if self.is_news(stage, now) {
            let mut object = stage.json(id);
            object["changed"] = self.has_changed.into();
            self.output.result(&object, &stage.line(id));
            self.last = Some((stage.clone(), now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leader(members: &[(u64, &str, u64)]) -> pb::NodeStatus {
        let member = |&(id, state, matched): &(u64, &str, u64)| pb::Member {
            id,
            addr: format!("n{id}:1"),
            voter: state == "voter",
            state: state.to_owned(),
            matched,
            answers: true,
            ..Default::default()
        };
        pb::NodeStatus { last_log: 100, members: members.iter().map(member).collect(), ..Default::default() }
    }

    #[test]
    fn a_node_is_named_with_id_and_address() {
        assert_eq!(parse_node("4=[::1]:9400").unwrap(), (4, "[::1]:9400".to_owned()));
        assert_eq!(parse_node("4=a").unwrap(), (4, "a:9460".to_owned()));
        for wrong in ["4", "0=a:1", "x=a:1", "4=a:", "4=:1", ""] {
            assert!(matches!(parse_node(wrong), Err(ClientError::Usage(_))), "{wrong}");
        }
    }

    #[test]
    fn stages_are_the_leaders_word() {
        let status = leader(&[(1, "voter", 0), (2, "learner", 40), (3, "joining", 0), (4, "leaving", 0)]);
        assert_eq!(stage(&status, 1), Stage::Votes(vec![1]));
        assert_eq!(stage(&status, 2).line(2), "node 2 is a learner: 60 entries to go");
        assert_eq!(stage(&status, 3).line(3), "node 3 is recorded; waiting for it at n3:1");
        assert_eq!(stage(&status, 4), Stage::Leaves);
        assert_eq!(stage(&status, 9).line(9), "node 9 is removed; voters are 1");
        assert_eq!(stage(&status, 2).json(2).to_string(), r#"{"entries_to_go":60,"node":2,"stage":"learns"}"#);
    }

    #[test]
    fn only_news_are_told_and_entries_to_go_seldom() {
        let start = Instant::now();
        let mut teller = Teller { output: Output { json: false }, has_changed: true, last: None };
        assert!(teller.is_news(&Stage::Learns(9), start));
        teller.last = Some((Stage::Learns(9), start));
        assert!(!teller.is_news(&Stage::Learns(9), start + 2 * TELL));
        assert!(!teller.is_news(&Stage::Learns(8), start + TELL / 2));
        assert!(teller.is_news(&Stage::Learns(8), start + TELL));
        assert!(teller.is_news(&Stage::Votes(vec![1]), start));
    }
}

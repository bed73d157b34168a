//! `holdfast cluster`: shows and checks the metadata nodes, changes the members, and moves leadership. Needs no volume.

pub mod checkpoint;
pub mod machines;
pub mod members;
pub mod verify;
pub mod wait;

use crate::cli::flags::gone::GoneFlag;
use crate::cli::flags::split;
use crate::cli::output::Output;
use crate::cli::tls::TlsFlags;
use crate::cli::{ClusterFlags, block_on, print_json, print_line, size};
use clap::Subcommand;
use comfy_table::{ContentArrangement, Table, presets};
use holdfast_admin::doctor;
use holdfast_common::error::ClientError;
use holdfast_daemon::status::clusters::{is_stranger, strangers};
use holdfast_daemon::status::nodes::{as_json, id_of, is_sick, lag, membership, notes};
use holdfast_meta::admin::{
    Change, NodeView, change, check_admin, cluster_overview, leader_of, no_leader, transfer_leader,
};
use holdfast_meta::config::MetaConfig;
use serde_json::json;
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show all nodes; exits with 1 if no node leads a majority, or if a node belongs to another cluster
    Status(StatusArgs),
    /// Wait until all nodes are healthy, so that you can restart one
    Wait(wait::Args),
    /// Check the whole state of every node, and compare the states; exits with 1 if something is wrong
    Verify(verify::Args),
    /// Make every node write a checkpoint now and delete its older log
    Checkpoint(checkpoint::Args),
    /// Add a node: it copies the state first, then it votes
    Add(members::AddArgs),
    /// Remove a node; refused if the others would have no quorum
    Remove(members::RemoveArgs),
    /// End the session of a dead client and release its locks; a live client opens a new session
    Evict(EvictArgs),
    /// Move leadership to another node
    TransferLeader(TransferArgs),
}

#[derive(Debug, clap::Args)]
pub struct StatusArgs {
    #[command(flatten)]
    pub cluster: ClusterFlags,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, clap::Args)]
pub struct TransferArgs {
    #[command(flatten)]
    pub cluster: ClusterFlags,
    /// Id of the new leader [default: the node with the longest log]
    #[arg(long, value_name = "ID", default_value_t = 0, hide_default_value = true)]
    pub to: u64,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, clap::Args)]
#[command(override_usage = "holdfast cluster evict [OPTIONS] [META] <SESSION>")]
pub struct EvictArgs {
    /// META [default: $HOLDFAST_META], and the session number that `holdfast status` shows
    #[arg(value_name = "META> <SESSION", num_args = 1..=2, required = true)]
    pub words: Vec<String>,
    #[command(flatten)]
    pub tls: TlsFlags,
    #[command(flatten)]
    gone: GoneFlag,
    #[command(flatten)]
    output: Output,
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    match args.command {
        Command::Status(args) => status(&args),
        Command::Wait(args) => wait::run(&args),
        Command::Verify(args) => verify::run(&args),
        Command::Checkpoint(args) => checkpoint::run(&args),
        Command::Add(args) => members::add(&args),
        Command::Remove(args) => members::remove(&args),
        Command::Evict(args) => evict(&args),
        Command::TransferLeader(args) => transfer(&args),
    }
}

fn status(args: &StatusArgs) -> Result<ExitCode, ClientError> {
    let (_, config) = args.cluster.load()?;
    let views = block_on(async { Ok(cluster_overview(&config).await) })?;
    if args.json {
        print_json(&as_json(&views));
    } else {
        print_line(&as_table(&views));
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        // The notes name the sick nodes.
        let nodes = views.iter().filter_map(|view| view.status.as_ref().ok());
        for node in nodes.filter(|node| !node.unready.is_empty() && !is_sick(node)) {
            print_line(&format!("node {} is not ready: {}", node.id, node.unready));
        }
        notes(&views, now).iter().for_each(|note| print_line(note));
    }
    let Some(leader) = leader_of(&views) else { return Err(ClientError::Failed(no_leader(&views))) };
    if let Some(strangers) = strangers(&views) {
        return Err(ClientError::Failed(strangers));
    }
    // A leader keeps its role when the others are gone, although it can commit nothing.
    let voters = || leader.members.iter().filter(|member| member.voter);
    if !leader.ready && 2 * voters().filter(|member| member.answers).count() <= voters().count() {
        let problem = format!("node {} has no majority, so all clients wait: start the other nodes", leader.id);
        return Err(ClientError::Failed(problem));
    }
    Ok(ExitCode::SUCCESS)
}

fn evict(args: &EvictArgs) -> Result<ExitCode, ClientError> {
    let (meta, word) = split(&args.words);
    let session = word
        .parse()
        .map_err(|_| ClientError::Usage(format!("\"{word}\" is not a session number: see `holdfast status`")))?;
    let (_, config) = ClusterFlags { meta, tls: args.tls.clone() }.load()?;
    let is_there = !args.gone.if_exists || has_session(&config, session)?;
    if is_there {
        block_on(change(&config, Change::Evict { session }))?;
    }
    args.output.change(is_there, json!({ "session": session }), &format!("session {session} has ended"));
    Ok(ExitCode::SUCCESS)
}

/// A session that has ended counts while it has unsaved data.
fn has_session(config: &MetaConfig, session: u64) -> Result<bool, ClientError> {
    // Others would not see all sessions.
    block_on(check_admin(config))?;
    let volumes = block_on(doctor::volumes(config.clone(), false))?;
    let is_open = volumes.iter().flat_map(|volume| &volume.sessions).any(|open| open.session == session);
    Ok(is_open || volumes.iter().flat_map(|volume| &volume.unsaved).any(|unsaved| unsaved.session == session))
}

fn transfer(args: &TransferArgs) -> Result<ExitCode, ClientError> {
    let (_, config) = args.cluster.load()?;
    // Without --to, another node leads afterwards.
    let views = if args.to == 0 { Vec::new() } else { block_on(async { Ok(cluster_overview(&config).await) })? };
    let leader = block_on(transfer_leader(&config, args.to))?;
    if args.to != 0 && args.to != leader {
        return Err(ClientError::Failed(format!("node {leader} leads, and not node {}: try again", args.to)));
    }
    let has_changed = leader_of(&views).is_none_or(|before| before.id != leader);
    args.output.change(has_changed, json!({ "leader": leader }), &format!("node {leader} leads"));
    Ok(ExitCode::SUCCESS)
}

fn as_table(views: &[NodeView]) -> String {
    let leader = leader_of(views);
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header([
        "ID",
        "ADDRESS",
        "MEMBER",
        "ROLE",
        "TERM",
        "LAST LOG",
        "APPLIED",
        "CHECKPOINT",
        "LOG",
        "LAG",
        "READY",
    ]);
    for view in views {
        let dash = || "-".to_owned();
        let row = match &view.status {
            Ok(node) => [
                node.id.to_string(),
                node.addr.clone(),
                membership(Some(node.id), leader).unwrap_or("-").to_owned(),
                node.role.clone(),
                node.term.to_string(),
                node.last_log.to_string(),
                node.applied.to_string(),
                node.checkpoint.to_string(),
                size::show(node.log_bytes),
                lag(node, leader).map_or_else(dash, |lag| lag.to_string()),
                if node.ready { "yes" } else { "no" }.to_owned(),
            ],
            Err(error) => {
                let id = id_of(&view.addr, views);
                let member = membership(id, leader).unwrap_or("-").to_owned();
                let id = id.map_or_else(dash, |id| id.to_string());
                [
                    id,
                    view.addr.clone(),
                    member,
                    if is_stranger(view) { "of another cluster".to_owned() } else { error.to_string() },
                    dash(),
                    dash(),
                    dash(),
                    dash(),
                    dash(),
                    dash(),
                    "no".to_owned(),
                ]
            }
        };
        table.add_row(row);
    }
    table.trim_fmt()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_daemon::net::tls;
    use holdfast_daemon::status::nodes::no_room;
    use holdfast_proto::pb;
    use serde_json::Value;

    fn views() -> Vec<NodeView> {
        let members =
            vec![pb::Member { id: 3, addr: "c:3".into(), voter: true, state: "voter".into(), ..Default::default() }];
        let status = |id, role: &str, applied| pb::NodeStatus {
            id,
            addr: format!("n:{id}"),
            role: role.into(),
            last_log: 50,
            applied,
            synced: Some(applied),
            ready: true,
            members: members.clone(),
            ..Default::default()
        };
        vec![
            NodeView { addr: "n:1".into(), status: Ok(status(1, "leader", 50)) },
            NodeView { addr: "n:2".into(), status: Ok(status(2, "follower", 42)) },
            NodeView {
                addr: "c:3".into(),
                status: Err(holdfast_daemon::status::nodes::NodeError::Unreachable("not reachable".into())),
            },
        ]
    }

    #[test]
    fn a_node_that_does_not_answer_is_shown_with_the_id_its_peers_know() {
        let json = as_json(&views());
        assert_eq!(json["leader"], 1);
        assert_eq!(json["nodes"][2]["id"], 3);
        assert_eq!(json["nodes"][2]["reachable"], false);
        assert_eq!(json["nodes"][2]["member"], "voter");
        let table = as_table(&views());
        assert!(table.lines().any(|line| line.contains("c:3") && line.contains("not reachable")), "{table}");
    }

    #[test]
    fn a_node_that_should_not_lead_is_named_with_the_reason() {
        let mut views = views();
        assert!(notes(&views, 0).is_empty() && as_json(&views)["nodes"][0]["unfit"].is_null());
        if let Ok(node) = &mut views[0].status {
            node.unfit = "its clock is wrong: set it".into();
        }
        assert_eq!(notes(&views, 0), ["node 1 should not lead: its clock is wrong: set it"]);
        assert_eq!(as_json(&views)["nodes"][0]["unfit"], "its clock is wrong: set it");
    }

    #[test]
    fn a_full_disk_is_blamed_for_enospc_where_the_others_are_no_majority() {
        let mut views = views();
        let full = |view: &mut NodeView| {
            let node = view.status.as_mut().expect("a status");
            (node.tight, node.free_bytes) = (true, 5 << 20);
            node.members = [1, 2, 3].map(|id| pb::Member { id, voter: true, ..Default::default() }).into();
        };
        assert_eq!(no_room(&views), None);
        full(&mut views[0]);
        let said = notes(&views, 0).join("\n");
        assert!(said.contains("ENOSPC") && said.contains("node 1 has 5") && !said.contains("node 2"), "{said}");
        views[2].status = Ok(pb::NodeStatus { id: 3, ..Default::default() });
        assert_eq!(no_room(&views), None, "two of three have room");
        full(&mut views[1]);
        assert!(no_room(&views).is_some_and(|said| said.contains("node 2 has 5")));
    }

    #[test]
    fn a_certificate_that_ends_soon_and_an_open_cluster_are_spoken_of() {
        let mut views = views();
        if let Ok(node) = &mut views[0].status {
            (node.certificate_ends, node.enforced) = (2 * tls::ENDS_SOON_S, true);
        }
        assert!(notes(&views, 0).is_empty());
        assert!(notes(&views, tls::ENDS_SOON_S + 1)[0].contains("node 1 ends on 1970-03-02"));
        assert!(notes(&views, 2 * tls::ENDS_SOON_S)[0].contains("node 1 expired on 1970-03-02"));
        if let Ok(node) = &mut views[0].status {
            node.enforced = false;
        }
        assert!(notes(&views, 0)[0].contains("may do everything"));
    }

    #[test]
    fn lag_is_what_the_leader_has_and_the_node_has_not_applied() {
        assert_eq!(as_json(&views())["nodes"][1]["lag"], 8);
        let alone = &views()[1..];
        assert_eq!(as_json(alone)["nodes"][0]["lag"], Value::Null);
        assert_eq!(as_json(alone)["leader"], Value::Null);
    }
}

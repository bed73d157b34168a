//! `holdfast top`: shows the clients that ask the leader for most, and those that make others wait.

use crate::cli::{ClusterFlags, block_on, print_json, print_line};
use comfy_table::{Table, presets};
use holdfast_common::error::ClientError;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_daemon::text::units::show_size;
use holdfast_meta::admin;
use holdfast_proto::pb::{ClientDelays, TopClient, TopReply, TopRequest};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::process::ExitCode;

const EXAMPLES: &str = "\
Examples:
  holdfast top holdfast://h1:9460,h2:9460,h3:9460    # all volumes
  watch holdfast top data

Requests are those of the last 30 to 60 seconds, at the leader. `holdfast cluster evict SESSION` ends a session.";
const OPERATIONS_SHOWN: usize = 4;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Clients in each list
    #[arg(long, short = 'n', value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    count: u32,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (url, config) = args.cluster.load()?;
    let request = TopRequest { volume: url.volume().unwrap_or_default().to_owned(), count: args.count };
    let top = block_on(admin::top(&config, request))?;
    match args.json {
        true => print_json(&as_json(&top)),
        false => print_line(&as_text(&top)),
    }
    Ok(ExitCode::SUCCESS)
}

fn as_json(top: &TopReply) -> Value {
    let client = |TopClient { info, volume, requests, delays }: &TopClient| {
        let info = info.clone().unwrap_or_default();
        let ClientDelays { recall_ms, missed_recalls, unanswered_ms, silent_ms } = delays.unwrap_or_default();
        json!({
            "session": info.session, "volume": volume, "host": info.host, "mountpoint": info.mountpoint, "pid": info.pid,
            "identity": info.identity, "version": info.version, "requests": requests, "recall_ms": recall_ms,
            "missed_recalls": missed_recalls, "unanswered_ms": unanswered_ms, "silent_ms": silent_ms,
        })
    };
    let [busy, slow] = [&top.busy, &top.slow].map(|clients| clients.iter().map(client).collect::<Vec<_>>());
    json!({
        "leader": top.node, "attached": top.attached, "resident_bytes": top.resident_bytes,
        "busy": busy, "slow": slow, "slow_count": top.slow_count,
    })
}

fn as_text(top: &TopReply) -> String {
    let requests = |client: &TopClient| {
        let mut counts: Vec<_> = client.requests.iter().collect();
        counts.sort_by_key(|(_, count)| Reverse(**count));
        let most: Vec<_> = counts.iter().take(OPERATIONS_SHOWN).map(|(op, count)| format!("{op} {count}")).collect();
        vec![client.requests.values().sum::<u64>().to_string(), most.join(", ")]
    };
    let delays = |client: &TopClient| {
        let ClientDelays { recall_ms, missed_recalls, unanswered_ms, silent_ms } = client.delays.unwrap_or_default();
        let seconds = |ms: u64| format!("{:.1} s", ms as f64 / 1000.0);
        vec![seconds(recall_ms), missed_recalls.to_string(), seconds(unanswered_ms), seconds(silent_ms)]
    };
    let busy = table(&top.busy, &["REQUESTS", "MOSTLY"], requests);
    let slow = table(&top.slow, &["RECALLS TOOK", "MISSED", "OLDEST QUERY", "SILENT"], delays);
    let (node, attached, memory) = (top.node, top.attached, show_size(top.resident_bytes));
    format!(
        "node {node} leads; clients: {attached}; memory: {memory}\n\nbusiest\n{busy}\n\nslow to answer: {}\n{slow}",
        top.slow_count
    )
    .trim_end()
    .to_owned()
}

fn table(clients: &[TopClient], heads: &[&str], cells: impl Fn(&TopClient) -> Vec<String>) -> String {
    if clients.is_empty() {
        return String::new();
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["SESSION", "VOLUME", "WHERE", "PID"].iter().chain(heads));
    for client in clients {
        let info = client.info.clone().unwrap_or_default();
        let place = format!("{}:{}", info.host.printable(), info.mountpoint.printable());
        let who = [info.session.to_string(), client.volume.clone(), place, info.pid.to_string()];
        table.add_row(who.into_iter().chain(cells(client)));
    }
    table.trim_fmt()
}

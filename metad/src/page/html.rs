//! Pure: the facts as a page of HTML, without scripts.

use super::facts::{Client, Facts, Volume};
use super::markup::{NOTHING, bad, number, size, table, text, time, with_commands};
use super::{plot, space};
use crate::rpc::clients::activity::{SLOW, Slow};
use holdfast_daemon::status::findings::{Finding, NotChecked, Severity};
use holdfast_daemon::status::nodes::{self, NodeView};
use holdfast_daemon::status::show::{CacheGroup, SessionKind, Settings, Status, Unsaved};
use holdfast_daemon::text::counted::counted;
use maud::{DOCTYPE, Html, html};
use std::cmp::Reverse;

const STYLE: Html = Html::from_already_escaped_const(include_str!("style.css"));
const REFRESH_S: u32 = 10;
/// So many kinds of requests are named for each client.
const OPS_MAX: usize = 4;
/// Requests whose names mean nothing to an operator. The JSON and the metrics have the names.
const OPERATIONS: [(&str, &str); 13] = [
    ("ahead", "writeback batch"),
    ("own", "begin writeback"),
    ("owned", "load for writeback"),
    ("seize", "revoke writeback"),
    ("hold", "keep deleted open files"),
    ("release", "close deleted files"),
    ("commit_write", "write"),
    ("read_slices", "read"),
    ("touch_atimes", "update atime"),
    ("deleted_slices", "list garbage"),
    ("purge_slices", "delete garbage"),
    ("inline", "list inline data"),
    ("pack", "compact"),
];

pub fn page(facts: &Facts) -> String {
    let (advice, failures): (Vec<_>, Vec<_>) =
        facts.findings.iter().partition(|finding| finding.severity == Severity::Advice);
    let is_fully_checked = facts.not_checked.is_empty();
    let state = match failures.len() {
        0 if is_fully_checked => "healthy".to_owned(),
        0 => "not fully checked".to_owned(),
        count => counted(count, "problem", "problems"),
    };
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            meta charset="utf-8";
            meta http-equiv="refresh" content=(REFRESH_S);
            meta name="viewport" content="width=device-width, initial-scale=1";
            title { "Holdfast: " (state) }
            style { (STYLE) }
            main {
                (heading(facts))
                @if !failures.is_empty() {
                    (findings("What is wrong", "bad", &failures))
                } @else if is_fully_checked {
                    p.box.good { "Nothing is wrong." }
                } @else {
                    p.box.advice { "No problem was found, but not everything was checked." }
                }
                @if !is_fully_checked { (not_checked(&facts.not_checked)) }
                @if !advice.is_empty() { (findings("Advice", "advice", &advice)) }
                (plot::last_hour(&facts.last_hour))
                (node_table(&facts.nodes))
                (volumes(facts))
                (space::charts(&facts.volumes))
                (upkeep(facts))
                (groups(facts))
                (unsaved(facts))
                (late(facts))
                (client_table(facts))
                (slow(facts))
            }
        }
    };
    page.into_string()
}

fn heading(facts: &Facts) -> Html {
    html! {
        h1 { "Holdfast" }
        p {
            @if let Some(leader) = nodes::leader_of(&facts.nodes) {
                "Node " (leader.id) " leads, in term " (leader.term) ". "
            } @else {
                "No node leads. "
            }
            span.quiet { "As node " (facts.node) " saw it at " (time(Some(&facts.time))) "." }
            " " a href="status.json" { "JSON" }
        }
    }
}

fn findings(title: &str, class: &str, all: &[&Finding]) -> Html {
    let capitalised = |finding: &Finding| {
        let mut problem = finding.problem.clone();
        if let Some(first) = problem.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        with_commands(&problem)
    };
    html! {
        h2 { (title) }
        ul class={ "box " (class) } {
            @for finding in all {
                li { strong { (capitalised(finding)) } ": " (with_commands(&finding.remedy.text())) "." }
            }
        }
    }
}

fn not_checked(gaps: &[NotChecked]) -> Html {
    let rows = gaps.iter().map(|gap| [text(&gap.what), with_commands(&gap.why)]);
    table("Not checked", ["What", "Why"], rows.collect(), "")
}

fn node_table(views: &[NodeView]) -> Html {
    let leader = nodes::leader_of(views);
    let row = |view: &NodeView| {
        let node = view.status.as_ref().ok();
        let id = node.map(|node| node.id).or_else(|| nodes::id_of(&view.addr, views));
        let role = match node {
            None => bad("unreachable"),
            Some(node) if !node.ready => bad(&format!("{}, not ready", node.role)),
            Some(node) if id == leader.map(|leader| leader.id) => html! { strong.good { (text(&node.role)) } },
            Some(node) => text(&node.role),
        };
        [
            number(id),
            text(node.map_or(&view.addr, |node| &node.addr)),
            role,
            text(nodes::membership(id, leader).unwrap_or_default()),
            number(node.map(|node| node.last_log)),
            number(node.and_then(|node| nodes::lag(node, leader))),
            number(node.map(|node| node.checkpoint)),
            size(node.map(|node| node.log_bytes)),
            size(node.map(|node| node.free_bytes)),
            text(node.map_or("", |node| &node.version)),
        ]
    };
    let heads =
        ["Node", "Address", "Role", "Member", "#Last entry", "#Lag", "#Checkpoint", "#Log", "#Disk free", "Version"];
    table("Nodes", heads, views.iter().map(row).collect(), "None.")
}

/// A `limit` of 0 is none.
fn usage(used: u64, limit: u64, show: fn(u64) -> Html) -> Html {
    if limit == 0 {
        return show(used);
    }
    html! { meter value=(used) max=(limit) high=(limit - limit / 10) {} " " (show(used)) " of " (show(limit)) }
}

fn volumes(facts: &Facts) -> Html {
    let row = |Volume { status, sessions }: &Volume| {
        let count = |kind| number(sessions.iter().filter(|client| client.info.kind == kind).count() as u64);
        [
            text(&status.settings.name),
            text(&status.settings.storage.kind),
            usage(status.used_bytes, status.settings.capacity_bytes, size),
            usage(status.used_inodes, status.settings.inodes_max, number),
            count(SessionKind::Mount),
            count(SessionKind::Gateway),
            text(encryption(&status.settings)),
        ]
    };
    let heads = ["Volume", "Store", "#Used", "#Files", "#Mounts", "#Gateways", "Encrypted"];
    table("Volumes", heads, facts.volumes.iter().map(row).collect(), "None. `holdfast format` makes one.")
}

fn encryption(settings: &Settings) -> &'static str {
    match (settings.encrypted, settings.encrypted_backups) {
        (true, true) => "data and backups",
        (true, false) => "data",
        (false, true) => "backups",
        (false, false) => "no",
    }
}

fn statuses(facts: &Facts) -> impl Iterator<Item = &Status> {
    facts.volumes.iter().map(|volume| &volume.status)
}

fn upkeep(facts: &Facts) -> Html {
    let row = |volume: &Status| {
        // Times of RFC 3339 in UTC sort as text.
        let running = volume.upkeep.as_ref().filter(|upkeep| upkeep.leased_until.as_ref() > Some(&facts.time));
        let probe = volume.upkeep.as_ref().and_then(|upkeep| upkeep.probe.as_ref());
        let has_faults = probe.is_some_and(|probe| !probe.faults.is_empty());
        [
            text(&volume.settings.name),
            time(volume.backed_up.as_ref()),
            time(volume.history.as_ref().and_then(|history| history.followed_until.as_ref())),
            html! { (time(probe.map(|probe| &probe.tried))) @if has_faults { " " (bad("failed")) } },
            running.and_then(|upkeep| upkeep.runner.as_deref()).map_or_else(|| bad("nobody"), text),
        ]
    };
    let heads = ["Volume", "Last full backup", "Changes backed up until", "Last probe", "Upkeep is run by"];
    table("Backups and upkeep", heads, statuses(facts).map(row).collect(), "None.")
}

/// Most clusters have no cache groups, and then no such table.
fn groups(facts: &Facts) -> Html {
    let row = |volume: &Status, group: &CacheGroup| {
        [
            text(&volume.settings.name),
            text(&group.name),
            number(group.members.len() as u64),
            size(group.capacity_bytes),
            number(group.reads),
            number(group.hits),
            size(group.spared_bytes),
        ]
    };
    let rows: Vec<_> =
        statuses(facts).flat_map(|volume| volume.cache_groups.iter().map(move |group| row(volume, group))).collect();
    let heads = ["Volume", "Group", "#Members", "#Capacity", "#Reads", "#Hits", "#Store was spared"];
    if rows.is_empty() { Html::default() } else { table("Cache groups", heads, rows, "") }
}

fn unsaved(facts: &Facts) -> Html {
    let row = |volume: &Status, data: &Unsaved| {
        [
            number(data.session),
            text(&volume.settings.name),
            place(&data.host, &data.mountpoint),
            if data.ended { bad("not mounted") } else { text("mounted") },
            time(data.since.as_ref()),
            size(data.staged_bytes),
            number(data.operations),
        ]
    };
    let rows = statuses(facts).flat_map(|volume| volume.unsaved.iter().map(move |data| row(volume, data)));
    let heads = ["Session", "Volume", "Where", "State", "Since", "#Staged", "#Unsent operations"];
    table("Data that only a client has", heads, rows.collect(), "No client reports any.")
}

/// Each client with the name of its volume.
fn clients(facts: &Facts) -> impl Iterator<Item = (&str, &Client)> {
    let volumes = facts.volumes.iter();
    volumes.flat_map(|volume| volume.sessions.iter().map(|client| (volume.status.settings.name.as_str(), client)))
}

fn place(host: &str, mountpoint: &str) -> Html {
    html! { span.name { (text(host)) ":" (text(mountpoint)) } }
}

fn operation(name: &str) -> Html {
    text(OPERATIONS.iter().find(|(known, _)| *known == name).map_or(name, |(_, words)| words))
}

/// The most frequent requests of a client, with their counts.
fn requests(client: &Client) -> Html {
    let mut counts: Vec<_> = client.requests.iter().flatten().collect();
    counts.sort_by_key(|(_, count)| Reverse(**count));
    html! {
        span.name {
            @if counts.is_empty() { span.quiet { "none" } }
            @for (at, (op, count)) in counts.iter().take(OPS_MAX).enumerate() {
                @if at > 0 { ", " }
                (operation(op)) "\u{a0}" (count)
            }
        }
    }
}

fn late(facts: &Facts) -> Html {
    let mut all: Vec<_> =
        clients(facts).filter_map(|(volume, client)| Some((volume, &client.info, client.delays?))).collect();
    all.sort_by_key(|(.., delays)| Reverse((delays.recall_ms + delays.unanswered_ms, delays.silent_ms)));
    let seconds = |ms: u64| text(&format!("{:.1} s", ms as f64 / 1000.0));
    let rows = all.into_iter().map(|(volume, info, delays)| {
        [
            number(info.session),
            text(volume),
            place(&info.host, &info.mountpoint),
            seconds(delays.recall_ms),
            number(delays.missed_recalls),
            seconds(delays.unanswered_ms),
            seconds(delays.silent_ms),
        ]
    });
    let heads = ["Session", "Volume", "Where", "#Recalls took", "#Missed", "#Oldest query", "#Silent"];
    table("Slow to answer", heads, rows.collect(), "None.")
}

fn client_table(facts: &Facts) -> Html {
    let mut all: Vec<_> = clients(facts).collect();
    all.sort_by_key(|(_, client)| Reverse(client.requests.iter().flat_map(|counts| counts.values()).sum::<u64>()));
    let rows = all.into_iter().map(|(volume, client)| {
        let info = &client.info;
        [
            number(info.session),
            text(volume),
            text(info.kind.into()),
            place(&info.host, &info.mountpoint),
            text(&info.version),
            text(&info.identity),
            time(info.opened.as_ref()),
            requests(client),
        ]
    });
    let heads =
        ["Session", "Volume", "Kind", "Where", "Version", "Certificate", "Since", "Requests in the last minute"];
    table("Clients", heads, rows.collect(), "None.")
}

fn slow(facts: &Facts) -> Html {
    let row = |slow: &Slow| {
        let answered = match slow.ago_s {
            None => bad("still waits"),
            Some(seconds @ ..120) => html! { (seconds) " s ago" },
            Some(seconds @ ..7200) => html! { (seconds / 60) " min ago" },
            Some(seconds) => html! { (seconds / 3600) " h ago" },
        };
        let info = clients(facts).map(|(_, client)| &client.info).find(|info| info.session == slow.session);
        let place = info.map_or_else(|| text(NOTHING), |info| place(&info.host, &info.mountpoint));
        [operation(&slow.op), html! { (slow.took_ms) " ms" }, answered, number(slow.session), place]
    };
    let heads = ["Operation", "#Took", "Answered", "Session", "Where"];
    let none = format!("None took {} ms or more.", SLOW.as_millis());
    table("Slow operations", heads, facts.slow.iter().map(row).collect(), &none)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_daemon::status::findings::Kind;

    #[test]
    fn no_text_becomes_markup_but_commands_are_code() {
        let markup = "<img src=\"x\">";
        let problem = format!("bad {markup}\n");
        let facts = Facts {
            findings: vec![Finding::new(Kind::LostData, Severity::DataAtRisk, problem, format!("run `{markup}`"))],
            not_checked: vec![NotChecked::new("", markup, markup)],
            slow: vec![Slow { session: 1, op: markup.to_owned(), took_ms: 300, ago_s: None }],
            ..Facts::default()
        };
        let page = page(&facts);
        let escaped = "&lt;img src=&quot;x&quot;&gt;";
        assert!(!page.contains("<img") && page.matches(escaped).count() == 5, "{page}");
        assert!(
            page.contains(&format!("<strong>Bad {escaped}\u{fffd}</strong>: run <code>{escaped}</code>.")),
            "{page}"
        );
    }
}

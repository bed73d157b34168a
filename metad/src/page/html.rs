//! Pure: the facts as HTML, without scripts. Every value passes `text`, which escapes it.

use crate::rpc::clients::activity::SLOW;
use holdfast_daemon::counted::counted;
use holdfast_daemon::findings::Severity;
use holdfast_daemon::units::show_size;
use serde_json::Value;
use std::cmp::Reverse;

const STYLE: &str = include_str!("style.css");
/// The JSON has all.
const ROWS_MAX: usize = 500;
const REFRESH_S: u32 = 10;
const OPS_MAX: usize = 4;
const NOTHING: &str = "–";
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

pub(super) fn text(value: &Value) -> String {
    let plain = match value {
        Value::Null => NOTHING.to_owned(),
        Value::String(text) if text.is_empty() => NOTHING.to_owned(),
        Value::String(text) => text.replace(char::is_control, "\u{fffd}"),
        other => other.to_string(),
    };
    plain.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn operation(name: &str) -> String {
    text(&OPERATIONS.iter().find(|(known, _)| *known == name).map_or(name, |(_, words)| words).into())
}

fn size(value: &Value) -> String {
    value.as_u64().map_or_else(|| NOTHING.to_owned(), show_size)
}

pub(super) fn time(value: &Value) -> String {
    text(value).replace('T', " ").replace('Z', " UTC")
}

pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// A head that begins with # is that of a column of numbers. Cells are HTML.
fn table<const N: usize>(title: &str, heads: [&str; N], rows: Vec<[String; N]>, if_empty: &str) -> String {
    if rows.is_empty() {
        return format!("<h2>{title}</h2>\n<p class=quiet>{if_empty}</p>\n");
    }
    let row = |tag: &str, cells: &[String; N]| {
        let class = |head: &str| if head.starts_with('#') { " class=number" } else { "" };
        let cells: Vec<_> =
            heads.iter().zip(cells).map(|(head, cell)| format!("<{tag}{}>{cell}</{tag}>", class(head))).collect();
        format!("<tr>{}</tr>\n", cells.concat())
    };
    let head = row("th", &heads.map(|head| head.trim_start_matches('#').to_owned()));
    let body: String = rows.iter().take(ROWS_MAX).map(|cells| row("td", cells)).collect();
    let more = match rows.len().saturating_sub(ROWS_MAX) {
        0 => String::new(),
        more => format!("<p class=quiet>The JSON has {more} more.</p>\n"),
    };
    format!(
        "<h2>{title}</h2>\n<div class=table><table><thead>{head}</thead><tbody>\n{body}</tbody></table></div>\n{more}"
    )
}

pub fn page(facts: &Value) -> String {
    let is_advice = |finding: &&Value| finding["severity"] == Severity::Advice.code();
    let (advice, failures): (Vec<_>, Vec<_>) = items(&facts["findings"]).iter().partition(is_advice);
    let gaps = items(&facts["not_checked"]);
    let verdict = match gaps {
        [] => "<p class=\"box good\">Nothing is wrong.</p>\n",
        _ => "<p class=\"box advice\">No problem was found, but not everything was checked.</p>\n",
    };
    let state = match failures.len() {
        0 if !gaps.is_empty() => "not fully checked".to_owned(),
        0 => "healthy".to_owned(),
        count => counted(count, "problem", "problems"),
    };
    let leader = match &facts["leader"] {
        Value::Null => "No node leads.".to_owned(),
        leader => format!("Node {} leads, in term {}.", text(leader), text(&facts["term"])),
    };
    let (node, time) = (text(&facts["node"]), time(&facts["time"]));
    let parts = [
        findings("What is wrong", "bad", &failures).unwrap_or_else(|| verdict.to_owned()),
        not_checked(gaps),
        findings("Advice", "advice", &advice).unwrap_or_default(),
        super::plot::last_hour(facts),
        nodes(facts),
        volumes(facts),
        super::space::charts(facts),
        upkeep(facts),
        groups(facts),
        unsaved(facts),
        late(facts),
        mounts(facts),
        slow(facts),
    ]
    .concat();
    format!(
        "<!doctype html>\n<html lang=en>\n<meta charset=utf-8>\n<meta http-equiv=refresh content={REFRESH_S}>\n\
         <meta name=viewport content=\"width=device-width, initial-scale=1\">\n\
         <title>Holdfast: {state}</title>\n<style>\n{STYLE}</style>\n<main>\n<h1>Holdfast</h1>\n\
         <p>{leader} <span class=quiet>As node {node} saw it at {time}.</span> \
         <a href=status.json>JSON</a></p>\n{parts}</main>\n</html>\n"
    )
}

/// Text whose commands stand between backticks.
fn with_commands(value: &Value) -> String {
    let code =
        |(at, piece): (usize, &str)| if at % 2 == 1 { format!("<code>{piece}</code>") } else { piece.to_owned() };
    text(value).split('`').enumerate().map(code).collect()
}

fn findings(title: &str, class: &str, all: &[&Value]) -> Option<String> {
    let item = |finding: &&Value| {
        let mut problem = with_commands(&finding["problem"]);
        if let Some(first) = problem.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        format!("<li><strong>{problem}</strong>: {}.</li>\n", with_commands(&finding["remedy"]))
    };
    let items: String = all.iter().map(item).collect();
    (!all.is_empty()).then(|| format!("<h2>{title}</h2>\n<ul class=\"box {class}\">\n{items}</ul>\n"))
}

fn not_checked(gaps: &[Value]) -> String {
    let row = |gap: &Value| [text(&gap["what"]), with_commands(&gap["why"])];
    if gaps.is_empty() {
        String::new()
    } else {
        table("Not checked", ["What", "Why"], gaps.iter().map(row).collect(), "")
    }
}

fn nodes(facts: &Value) -> String {
    let row = |node: &Value| {
        let [id, addr, role, member, last, lag, checkpoint, version] =
            ["id", "addr", "role", "member", "last_log", "lag", "checkpoint", "version"].map(|key| text(&node[key]));
        let role = match (node["ready"] == true, node["reachable"] == true) {
            (true, _) if node["id"] == facts["leader"] => format!("<strong class=good>{role}</strong>"),
            (true, _) => role,
            (false, true) => format!("<strong class=bad>{role}, not ready</strong>"),
            (false, false) => format!("<strong class=bad>{role}</strong>"),
        };
        [id, addr, role, member, last, lag, checkpoint, size(&node["log_bytes"]), size(&node["free_bytes"]), version]
    };
    let heads =
        ["Node", "Address", "Role", "Member", "#Last entry", "#Lag", "#Checkpoint", "#Log", "#Disk free", "Version"];
    table("Nodes", heads, items(&facts["nodes"]).iter().map(row).collect(), "None.")
}

fn usage(used: &Value, limit: &Value, show: fn(&Value) -> String) -> String {
    let (Some(value), Some(max @ 1..)) = (used.as_u64(), limit.as_u64()) else { return show(used) };
    format!("<meter value={value} max={max} high={}></meter> {} of {}", max - max / 10, show(used), show(limit))
}

fn volumes(facts: &Value) -> String {
    let row = |volume: &Value| {
        let count = |kind: &str| items(&volume["sessions"]).iter().filter(|session| session["kind"] == kind).count();
        [
            text(&volume["name"]),
            text(&volume["storage"]["kind"]),
            usage(&volume["used_bytes"], &volume["capacity_bytes"], size),
            usage(&volume["used_inodes"], &volume["inodes_max"], text),
            count("mount").to_string(),
            count("gateway").to_string(),
            encryption(volume).to_owned(),
        ]
    };
    let heads = ["Volume", "Store", "#Used", "#Files", "#Mounts", "#Gateways", "Encrypted"];
    table(
        "Volumes",
        heads,
        items(&facts["volumes"]).iter().map(row).collect(),
        "None. <code>holdfast format</code> makes one.",
    )
}

fn encryption(volume: &Value) -> &'static str {
    match (volume["encrypted"] == true, volume["encrypted_backups"] == true) {
        (true, true) => "data and backups",
        (true, false) => "data",
        (false, true) => "backups",
        (false, false) => "no",
    }
}

fn upkeep(facts: &Value) -> String {
    let row = |volume: &Value| {
        let upkeep = &volume["upkeep"];
        // Times of RFC 3339 in UTC sort as text.
        let is_running = upkeep["leased_until"].as_str() > facts["time"].as_str();
        let has_faults = !items(&upkeep["probe"]["faults"]).is_empty();
        [
            text(&volume["name"]),
            time(&volume["backed_up"]),
            time(&volume["history"]["followed_until"]),
            time(&upkeep["probe"]["tried"]) + if has_faults { " <strong class=bad>failed</strong>" } else { "" },
            if is_running { text(&upkeep["runner"]) } else { "<strong class=bad>nobody</strong>".to_owned() },
        ]
    };
    let heads = ["Volume", "Last full backup", "Changes backed up until", "Last probe", "Upkeep is run by"];
    table("Backups and upkeep", heads, items(&facts["volumes"]).iter().map(row).collect(), "None.")
}

/// Most clusters have none.
fn groups(facts: &Value) -> String {
    let row = |volume: &Value, group: &Value| {
        let [volume, name, reads, hits] = [&volume["name"], &group["name"], &group["reads"], &group["hits"]].map(text);
        let members = items(&group["members"]).len().to_string();
        [volume, name, members, size(&group["capacity_bytes"]), reads, hits, size(&group["spared_bytes"])]
    };
    let volumes = items(&facts["volumes"]).iter();
    let rows = volumes.flat_map(|volume| items(&volume["cache_groups"]).iter().map(move |group| row(volume, group)));
    let heads = ["Volume", "Group", "#Members", "#Capacity", "#Reads", "#Hits", "#Store was spared"];
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() { String::new() } else { table("Cache groups", heads, rows, "") }
}

fn unsaved(facts: &Value) -> String {
    let row = |volume: &Value, data: &Value| {
        let state = if data["ended"] == true { "<strong class=bad>not mounted</strong>" } else { "mounted" };
        let [session, name, operations] = [&data["session"], &volume["name"], &data["operations"]].map(text);
        [session, name, place(data), state.to_owned(), time(&data["since"]), size(&data["staged_bytes"]), operations]
    };
    let volumes = items(&facts["volumes"]).iter();
    let rows = volumes.flat_map(|volume| items(&volume["unsaved"]).iter().map(move |data| row(volume, data)));
    let heads = ["Session", "Volume", "Where", "State", "Since", "#Staged", "#Unsent operations"];
    table("Data that only a client has", heads, rows.collect(), "No client reports any.")
}

/// Each session with its volume.
fn sessions(facts: &Value) -> impl Iterator<Item = (&Value, &Value)> {
    items(&facts["volumes"]).iter().flat_map(|volume| items(&volume["sessions"]).iter().map(move |one| (volume, one)))
}

fn place(session: &Value) -> String {
    format!("<span class=name>{}:{}</span>", text(&session["host"]), text(&session["mountpoint"]))
}

/// The number of a session's requests, and the most frequent ones in words.
fn doing(session: &Value) -> (u64, String) {
    let counts = session["requests"].as_object().into_iter().flatten();
    let mut counts: Vec<_> = counts.map(|(op, count)| (count.as_u64().unwrap_or(0), op.as_str())).collect();
    counts.sort_by_key(|(count, _)| Reverse(*count));
    let words: Vec<_> =
        counts.iter().take(OPS_MAX).map(|(count, op)| format!("{}&nbsp;{count}", operation(op))).collect();
    let words = if words.is_empty() { "<span class=quiet>none</span>".to_owned() } else { words.join(", ") };
    (counts.iter().map(|(count, _)| count).sum(), words)
}

fn late(facts: &Value) -> String {
    let ms = |session: &Value, key: &str| session["delays"][key].as_u64().unwrap_or(0);
    let mut all: Vec<_> = sessions(facts).filter(|(_, session)| session["delays"].is_object()).collect();
    all.sort_by_key(|(_, one)| Reverse((ms(one, "recall_ms") + ms(one, "unanswered_ms"), ms(one, "silent_ms"))));
    let rows = all.into_iter().map(|(volume, one)| {
        let [recalls, open, silent] =
            ["recall_ms", "unanswered_ms", "silent_ms"].map(|key| format!("{:.1} s", ms(one, key) as f64 / 1000.0));
        [
            text(&one["session"]),
            text(&volume["name"]),
            place(one),
            recalls,
            text(&one["delays"]["missed_recalls"]),
            open,
            silent,
        ]
    });
    let heads = ["Session", "Volume", "Where", "#Recalls took", "#Missed", "#Oldest query", "#Silent"];
    table("Slow to answer", heads, rows.collect(), "None.")
}

fn mounts(facts: &Value) -> String {
    let mut all: Vec<_> = sessions(facts).map(|(volume, session)| (volume, session, doing(session))).collect();
    all.sort_by_key(|(.., (count, _))| Reverse(*count));
    let rows = all.into_iter().map(|(volume, one, (_, words))| {
        let words = format!("<span class=name>{words}</span>");
        let [session, kind, version, identity] = ["session", "kind", "version", "identity"].map(|key| text(&one[key]));
        [session, text(&volume["name"]), kind, place(one), version, identity, time(&one["opened"]), words]
    });
    let heads =
        ["Session", "Volume", "Kind", "Where", "Version", "Certificate", "Since", "Requests in the last minute"];
    table("Clients", heads, rows.collect(), "None.")
}

fn slow(facts: &Value) -> String {
    let row = |slow: &Value| {
        let session = sessions(facts).find(|(_, session)| session["session"] == slow["session"]);
        let answered = match slow["ago_s"].as_u64() {
            None => "<strong class=bad>still waits</strong>".to_owned(),
            Some(seconds @ ..120) => format!("{seconds} s ago"),
            Some(seconds @ ..7200) => format!("{} min ago", seconds / 60),
            Some(seconds) => format!("{} h ago", seconds / 3600),
        };
        let place = session.map_or_else(|| NOTHING.to_owned(), |(_, session)| place(session));
        let op = operation(slow["op"].as_str().unwrap_or_default());
        [op, format!("{} ms", text(&slow["took_ms"])), answered, text(&slow["session"]), place]
    };
    let (heads, none) =
        (["Operation", "#Took", "Answered", "Session", "Where"], format!("None took {} ms or more.", SLOW.as_millis()));
    table("Slow operations", heads, items(&facts["slow"]).iter().map(row).collect(), &none)
}

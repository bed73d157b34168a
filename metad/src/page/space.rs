//! Pure: what takes the space of each volume, as stacked bars. Directories are left out, because every user of the
//! machine can read the dashboard.

use super::html::{items, text, time};
use holdfast_daemon::units::show_size;
use serde_json::Value;

/// The JSON has all.
const VOLUMES_MAX: usize = 50;
/// Keys of the JSON, and classes of the style.
const PARTS: [&str; 5] = ["live", "trash", "snapshots", "history", "garbage"];
/// The first parts, for a user or group.
const SHARE_KEYS: [&str; 3] = ["live_bytes", "trash_bytes", "snapshot_bytes"];

fn total(sizes: &[u64]) -> u64 {
    sizes.iter().copied().fold(0, u64::saturating_add)
}

/// `sizes`: in the order of `PARTS`. A bar of `full` bytes has the whole width.
fn bar(label: &str, sizes: &[u64], full: u64) -> String {
    let segment = |(part, bytes): (&&str, &u64)| {
        let percent = *bytes as f64 / full.max(1) as f64 * 100.0;
        format!("<span class={part} style=\"width:{percent:.2}%\" title=\"{part}: {}\"></span>", show_size(*bytes))
    };
    let segments: String = PARTS.iter().zip(sizes).filter(|(_, bytes)| **bytes > 0).map(segment).collect();
    format!(
        "<span>{label}</span><div class=bar>{segments}</div><span class=number>{}</span>\n",
        show_size(total(sizes))
    )
}

fn shares(list: &Value, noun: &str, id_key: &str) -> String {
    let sizes = |share: &Value| SHARE_KEYS.map(|key| share[key].as_u64().unwrap_or(0));
    let largest = items(list).iter().map(|share| total(&sizes(share))).max().unwrap_or(0);
    let row = |share: &Value| bar(&format!("Files of {noun} {}", text(&share[id_key])), &sizes(share), largest);
    items(list).iter().map(row).collect()
}

fn chart(volume: &Value) -> String {
    let usage = &volume["usage"];
    let stored = PARTS.map(|part| usage[part]["stored_bytes"].as_u64().unwrap_or(0));
    let key = |(part, bytes): (&&str, u64)| format!("<span><i class={part}></i> {part} {}</span>", show_size(bytes));
    let legend: String = PARTS.iter().zip(stored).map(key).collect();
    format!(
        "<h3>{} <span class=quiet>at {}</span></h3>\n<div class=bars>\n{}<div class=legend>{legend}</div>\n{}{}</div>\n",
        text(&volume["name"]),
        time(&usage["measured"]),
        bar("Stored data", &stored, total(&stored)),
        shares(&usage["users"], "user", "uid"),
        shares(&usage["groups"], "group", "gid"),
    )
}

pub(super) fn charts(facts: &Value) -> String {
    let measured = items(&facts["volumes"]).iter().filter(|volume| volume["usage"].is_object());
    let charts: String = measured.take(VOLUMES_MAX).map(chart).collect();
    let hint = match charts.is_empty() {
        true => "Not measured yet. Upkeep does that, and so does <code>holdfast usage</code>.",
        false => "<code>holdfast usage</code> also names the largest directories, and explains the size of the bucket.",
    };
    format!("<h2>Space</h2>\n{charts}<p class=quiet>{hint}</p>\n")
}

//! Pure: what takes the space of each volume, as stacked bars. Directories are left out, because every user of the
//! machine can read the dashboard.

use super::facts::Volume;
use super::markup::{text, time, with_commands};
use holdfast_daemon::status::show::{Share, Usage};
use holdfast_daemon::text::units::show_size;
use maud::{Html, html};

/// So many volumes get a chart. The JSON has all.
const VOLUMES_MAX: usize = 50;
/// The words of the legend, and classes of the style. Users and groups have only the first three parts.
const PARTS: [&str; 5] = ["live", "trash", "snapshots", "history", "garbage"];

fn total(sizes: &[u64]) -> u64 {
    sizes.iter().copied().fold(0, u64::saturating_add)
}

/// `sizes`: in the order of `PARTS`. A bar of `full` bytes has the whole width.
fn bar(label: &str, sizes: &[u64], full: u64) -> Html {
    html! {
        span { (label) }
        div.bar {
            @for (part, bytes) in PARTS.iter().zip(sizes).filter(|(_, bytes)| **bytes > 0) {
                @let percent = *bytes as f64 / full.max(1) as f64 * 100.0;
                span class=(part) style=(format!("width:{percent:.2}%")) title={ (part) ": " (show_size(*bytes)) } {}
            }
        }
        span.number { (show_size(total(sizes))) }
    }
}

fn shares(shares: &[Share], noun: &str) -> Html {
    let sizes = |share: &Share| [share.live_bytes, share.trash_bytes, share.snapshot_bytes];
    let largest = shares.iter().map(|share| total(&sizes(share))).max().unwrap_or(0);
    html! { @for share in shares { (bar(&format!("Files of {noun} {}", share.id), &sizes(share), largest)) } }
}

fn chart(volume: &str, usage: &Usage) -> Html {
    let parts = [&usage.live, &usage.trash, &usage.snapshots, &usage.history, &usage.garbage];
    let stored = parts.map(|part| part.stored_bytes);
    html! {
        h3 { (text(volume)) " " span.quiet { "at " (time(Some(&usage.measured))) } }
        div.bars {
            (bar("Stored data", &stored, total(&stored)))
            div.legend {
                @for (part, bytes) in PARTS.iter().zip(stored) {
                    span { i class=(part) {} " " (part) " " (show_size(bytes)) }
                }
            }
            (shares(&usage.users, "user"))
            (shares(&usage.groups, "group"))
        }
    }
}

pub(super) fn charts(volumes: &[Volume]) -> Html {
    let chart = |Volume { status, .. }: &Volume| Some(chart(&status.settings.name, status.usage.as_ref()?));
    let charts: Vec<_> = volumes.iter().filter_map(chart).take(VOLUMES_MAX).collect();
    let hint = match charts.is_empty() {
        true => "Not measured yet. Upkeep does that, and so does `holdfast usage`.",
        false => "`holdfast usage` also names the largest directories, and explains the size of the bucket.",
    };
    html! {
        h2 { "Space" }
        @for chart in &charts { (chart) }
        p.quiet { (with_commands(hint)) }
    }
}

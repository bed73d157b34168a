//! Pure: the last hour of requests and latency, as bar charts in SVG.

use crate::rpc::clients::activity::timeline::{Answers, MINUTES};
use maud::{Html, html};

const HEIGHT: f64 = 100.0;

/// The end of the vertical axis: a round number with a round half.
fn axis_end(max: u64) -> u64 {
    let magnitude = 10_u64.pow(max.max(1).ilog10());
    let mut ends = [2, 4, 6, 8, 10].into_iter().map(|factor| magnitude.saturating_mul(factor));
    ends.find(|end| *end >= max).unwrap_or(max)
}

/// `values`: one for each minute, the current one first.
fn chart(title: &str, values: Vec<u64>, show: fn(u64) -> String) -> Html {
    let max = values.iter().copied().max().unwrap_or(0);
    let end = axis_end(max);
    html! {
        figure {
            figcaption { (title) " " span.quiet { "up to " (show(max)) } }
            div.y-axis { @for tick in [end, end / 2, 0] { span { (show(tick)) } } }
            svg viewBox={ "0 0 " (MINUTES) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label=(title) {
                @for (ago, value) in values.into_iter().take(MINUTES).enumerate().filter(|(_, value)| *value > 0) {
                    @let height = (value as f64 / end as f64 * HEIGHT).max(1.0);
                    @let y = HEIGHT - height;
                    rect x=(MINUTES - 1 - ago) y=(format!("{y:.1}")) width="0.8" height=(format!("{height:.1}")) {
                        title { (ago) " min ago: " (show(value)) }
                    }
                }
            }
            div.x-axis { span { "60 min ago" } span { "30 min ago" } span { "now" } }
        }
    }
}

pub(super) fn last_hour(minutes: &[Answers]) -> Html {
    let values = |of: fn(&Answers) -> u64| minutes.iter().map(of).collect();
    let as_time = |us| format!("{} ms", us as f64 / 1000.0);
    html! {
        h2 { "The last hour" }
        div.charts {
            (chart("Requests a minute", values(|minute| minute.requests), |count| count.to_string()))
            (chart("Mean latency", values(|minute| minute.total_us / minute.requests.max(1)), as_time))
            (chart("Longest request", values(|minute| minute.longest_us), as_time))
        }
    }
}

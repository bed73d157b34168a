//! Pure: the last hour of requests and latency, as bar charts in SVG.

use crate::rpc::clients::activity::timeline::{Answers, MINUTES};
use serde::Deserialize;
use serde_json::Value;

const HEIGHT: f64 = 100.0;

/// The end of the vertical axis: a round number with a round half.
fn axis_end(max: u64) -> u64 {
    let magnitude = 10_u64.pow(max.max(1).ilog10());
    let mut ends = [2, 4, 6, 8, 10].into_iter().map(|factor| magnitude.saturating_mul(factor));
    ends.find(|end| *end >= max).unwrap_or(max)
}

/// `values`: one for each minute, the current one first.
fn chart(title: &str, values: Vec<u64>, show: fn(u64) -> String) -> String {
    let max = values.iter().copied().max().unwrap_or(0);
    let end = axis_end(max);
    let ticks = [end, end / 2, 0].map(|tick| format!("<span>{}</span>", show(tick))).concat();
    let bar = |(ago, value): (usize, &u64)| {
        let height = (*value as f64 / end as f64 * HEIGHT).max(1.0);
        let (x, y, label) = (MINUTES - 1 - ago, HEIGHT - height, show(*value));
        format!("<rect x={x} y={y:.1} width=0.8 height={height:.1}><title>{ago} min ago: {label}</title></rect>")
    };
    let bars: String = values.iter().take(MINUTES).enumerate().filter(|(_, value)| **value > 0).map(bar).collect();
    format!(
        "<figure><figcaption>{title} <span class=quiet>up to {}</span></figcaption>\n\
         <div class=y-axis>{ticks}</div>\n\
         <svg viewBox=\"0 0 {MINUTES} {HEIGHT}\" preserveAspectRatio=none role=img aria-label=\"{title}\">{bars}</svg>\n\
         <div class=x-axis><span>60 min ago</span><span>30 min ago</span><span>now</span></div></figure>\n",
        show(max)
    )
}

pub(crate) fn last_hour(facts: &Value) -> String {
    let minutes = Vec::<Answers>::deserialize(&facts["last_hour"]).unwrap_or_default();
    let values = |of: fn(&Answers) -> u64| minutes.iter().map(of).collect();
    let as_time = |us| format!("{} ms", us as f64 / 1000.0);
    let charts = [
        chart("Requests a minute", values(|minute| minute.requests), |count| count.to_string()),
        chart("Mean latency", values(|minute| minute.total_us / minute.requests.max(1)), as_time),
        chart("Longest request", values(|minute| minute.longest_us), as_time),
    ];
    format!("<h2>The last hour</h2>\n<div class=charts>\n{}</div>\n", charts.concat())
}

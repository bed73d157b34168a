//! The metrics recorder of a process. It keeps each sample of a histogram until the samples are counted. So a thread
//! counts them every second, even if nobody reads the metrics. And the HTTP server that Prometheus reads them from.

use axum::Router;
use axum::routing::get;
use foldhash::HashMap;
use metrics::Histogram;
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};
use std::cell::RefCell;
use std::time::Duration;
use tokio::net::TcpListener;

const SECONDS_BUCKETS: [f64; 14] =
    [0.00005, 0.0001, 0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.25, 1.0, 3.0];
const COUNT_BUCKETS: [f64; 10] = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0];
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Installs the metrics recorder. Call it once in a process. Histograms whose name ends with "_seconds" get buckets for
/// times, all others for counts.
///
/// # Errors
/// A recorder is installed already.
pub fn install() -> Result<PrometheusHandle, BuildError> {
    let handle = PrometheusBuilder::new()
        .set_buckets(&COUNT_BUCKETS)?
        .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), &SECONDS_BUCKETS)?
        .install_recorder()?;
    let kept = handle.clone();
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(UPKEEP_INTERVAL);
            kept.run_upkeep();
        }
    });
    Ok(handle)
}

/// Answers `GET /metrics` with the text of `scrape`, until the process ends.
pub async fn serve<Scrape, Text>(listener: TcpListener, scrape: Scrape)
where
    Scrape: FnOnce() -> Text + Clone + Send + Sync + 'static,
    Text: Future<Output = String> + Send + 'static,
{
    let routes: Router = Router::new().route("/metrics", get(scrape));
    if let Err(error) = axum::serve(listener, routes).await {
        tracing::warn!(%error, "the metrics port has stopped");
    }
}

thread_local! {
    /// By name and operation. Finding a histogram by its labels takes longer than recording in it.
    static TIMERS: RefCell<HashMap<(&'static str, &'static str), Histogram>> = RefCell::default();
}

/// Records how long an operation took, in the histogram `name` with the label `op`. Call `install` before.
pub fn record(name: &'static str, op: &'static str, took: Duration) {
    TIMERS.with_borrow_mut(|timers| {
        timers.entry((name, op)).or_insert_with(|| metrics::histogram!(name, "op" => op)).record(took.as_secs_f64());
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resident_bytes() -> u64 {
        let said = std::fs::read_to_string("/proc/self/statm").expect("statm");
        said.split(' ').nth(1).and_then(|pages| pages.parse::<u64>().ok()).expect("a number") * 4096
    }

    #[test]
    fn samples_that_nobody_reads_do_not_pile_up() {
        const ROUND_SAMPLES: u64 = 1_000_000;
        const SAMPLE_BYTES: u64 = 16;
        const ROUNDS: u64 = 8;
        let handle = install().expect("the only recorder");
        let before = resident_bytes();
        for _ in 0..ROUNDS {
            for _ in 0..ROUND_SAMPLES {
                record("test_seconds", "read", Duration::from_micros(70));
            }
            std::thread::sleep(UPKEEP_INTERVAL + Duration::from_millis(200));
        }
        let grown = resident_bytes().saturating_sub(before);
        assert!(grown < ROUNDS * ROUND_SAMPLES * SAMPLE_BYTES / 2, "{} MiB more than before", grown >> 20);
        let said = handle.render();
        assert!(said.contains(&format!("test_seconds_count{{op=\"read\"}} {}", ROUNDS * ROUND_SAMPLES)), "{said}");
    }
}

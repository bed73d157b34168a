//! Measures latency with one request at a time, and throughput with many. Each measurement ends after some seconds.

use super::{Trial, Verdict, noise, wrong};
use crate::object::{Body, Extent, ObjectError, Priority};
use futures::{StreamExt, future, stream};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// No request of a measurement begins after this time.
const MEASURE_MAX: Duration = Duration::from_secs(5);
/// More say nothing new about latency.
const SAMPLES_MAX: usize = 100;
/// What a random read fetches.
const SMALL_BYTES: usize = 64 << 10;

#[derive(Clone, Debug)]
pub struct Speed {
    pub name: &'static str,
    pub at_once: usize,
    /// Of each request.
    pub bytes: usize,
    pub elapsed: Duration,
    /// Of all requests, shortest first. There is at least one.
    pub times: Vec<Duration>,
}

impl Speed {
    pub fn requests_per_second(&self) -> f64 {
        self.times.len() as f64 / self.elapsed.as_secs_f64()
    }

    pub fn percentile(&self, percent: usize) -> Duration {
        self.times.get((self.times.len() * percent).div_ceil(100).saturating_sub(1)).copied().unwrap_or_default()
    }
}

/// Makes requests with the numbers from 0, as many of `count` as there is time for. Returns their times. After an
/// error, those under way end first, so that no object appears after the clean-up.
pub async fn repeat<F: Future<Output = Result<(), ObjectError>>>(
    trial: &Trial,
    at_once: usize,
    count: usize,
    request: impl Fn(usize) -> F,
) -> Result<Vec<Duration>, ObjectError> {
    let (start, has_failed) = (Instant::now(), &AtomicBool::new(false));
    let goes_on = || start.elapsed() < MEASURE_MAX && !has_failed.load(Relaxed) && !trial.is_stopped();
    let timed = |number| {
        let (start, request) = (Instant::now(), request(number));
        async move { request.await.map(|()| start.elapsed()).inspect_err(|_| has_failed.store(true, Relaxed)) }
    };
    let numbers = stream::iter(0..count).take_while(|number| future::ready(*number == 0 || goes_on()));
    numbers.map(timed).buffer_unordered(at_once).collect::<Vec<_>>().await.into_iter().collect()
}

/// The requests of one measurement.
struct Load {
    at_once: usize,
    count: usize,
}

impl Load {
    fn serial(count: usize) -> Load {
        Load { at_once: 1, count }
    }
}

/// Of two measurements, for the report.
struct Names {
    puts: &'static str,
    gets: &'static str,
}

/// Returns the number of requests that it has made.
async fn measure<F: Future<Output = Result<(), ObjectError>>>(
    trial: &Trial,
    name: &'static str,
    bytes: usize,
    Load { at_once, count }: Load,
    request: impl Fn(usize) -> F,
) -> Result<usize, ObjectError> {
    if count == 0 || trial.is_stopped() {
        return Ok(0);
    }
    let start = Instant::now();
    let mut times = repeat(trial, at_once, count, request).await?;
    times.sort_unstable();
    let count = times.len();
    trial.report.lock().speeds.push(Speed { name, at_once, bytes, elapsed: start.elapsed(), times });
    Ok(count)
}

/// Puts objects of `len` bytes in a folder, and reads them. Returns their number.
async fn put_and_get(
    trial: &Trial,
    folder: &str,
    Names { puts, gets }: Names,
    len: usize,
    Load { at_once, count }: Load,
) -> Result<usize, ObjectError> {
    // The number at the end makes each object different.
    let bytes = &noise(len - size_of::<usize>());
    let put = |number: usize| async move {
        let key = format!("{folder}/{number}");
        trial.written.lock().insert(key.clone());
        trial.store.put_body(&key, Body { bytes: bytes.clone(), tail: number.to_be_bytes().to_vec().into() }).await
    };
    let count = measure(trial, puts, len, Load { at_once, count }, put).await?;
    let get = |number: usize| async move {
        let got = trial
            .store
            .read(&format!("{folder}/{number}"), Extent::Whole { len: len as u64 }, Priority::Demand)
            .await?;
        let is_same = got.strip_prefix(&bytes[..]) == Some(&number.to_be_bytes()[..]);
        if is_same { Ok(()) } else { Err(wrong("the store returns other bytes than were put")) }
    };
    measure(trial, gets, len, Load { at_once, count }, get).await?;
    Ok(count)
}

pub async fn all(trial: &Trial) -> Verdict {
    let (plan, store) = (trial.plan, &trial.store);
    let samples = Load::serial(plan.small_objects.min(SAMPLES_MAX));
    let small =
        put_and_get(trial, "small", Names { puts: "put small", gets: "get small" }, SMALL_BYTES, samples).await?;
    let head = |number| async move { store.head(&format!("small/{number}")).await.map(drop) };
    measure(trial, "head", 0, Load::serial(small), head).await?;
    let delete = |number| async move { store.delete(&format!("small/{number}")).await };
    measure(trial, "delete", 0, Load::serial(small), delete).await?;

    let count = plan.bytes_max.div_ceil(plan.block_bytes.into()) as usize;
    let names = Names { puts: "put blocks", gets: "get blocks" };
    let blocks =
        put_and_get(trial, "blocks", names, plan.block_bytes as usize, Load { at_once: plan.at_once, count }).await?;
    let range =
        |number| async move { store.get_range(&format!("blocks/{number}"), 0..SMALL_BYTES as u64).await.map(drop) };
    measure(trial, "get range", SMALL_BYTES, Load::serial(blocks.min(SAMPLES_MAX)), range).await?;

    let busy = trial.bucket_warnings.busy_count();
    if busy > 0 {
        trial.advise(&format!("--option requests_max={}", plan.at_once.div_ceil(2)));
    }
    Ok((busy > 0).then(|| format!("the store has asked {busy} times to slow down")))
}

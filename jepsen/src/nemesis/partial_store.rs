//! Partial faults of the object store: it fails for one kind of request or for one prefix, or with an answer that is
//! no outage at first sight. Each fault is shorter than a round of retries, so no call may fail.

use super::{Bite, Nemesis};
use crate::run::world::World;
use holdfast_tests::faulty_http::{Fault, FaultyHttp, Seen};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// A fault without effect fails its run. So a scope that no request has met for this long is widened.
const WIDEN_AFTER: Duration = Duration::from_secs(1);
const BLOCKS: &str = "/chunks/";

/// The requests that a fault hits.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Scope {
    /// Empty for any.
    method: &'static str,
    /// A part of the URL's path.
    prefix: String,
}

pub struct Partial {
    fault: Fault,
    /// Only puts can have this fault.
    is_of_puts: bool,
    /// None: the scope is as wide as it can be.
    widen_at: Option<Instant>,
    is_widened: bool,
    met_count: usize,
}

impl Partial {
    pub(crate) fn of_any_request(fault: Fault) -> Partial {
        Partial { fault, is_of_puts: false, widen_at: None, is_widened: false, met_count: 0 }
    }

    pub(crate) fn of_puts(fault: Fault) -> Partial {
        Partial { is_of_puts: true, ..Partial::of_any_request(fault) }
    }

    fn widest(&self) -> Scope {
        Scope { method: if self.is_of_puts { "PUT" } else { "" }, prefix: BLOCKS.to_owned() }
    }

    /// All requests for blocks, one kind of them, or those in the folder of the block that was last requested.
    fn choose(&self, recent: &[Seen], dice: &mut StdRng) -> Scope {
        let last_block = recent.iter().rev().find(|seen| seen.target.contains(BLOCKS));
        let folder = last_block.and_then(|seen| seen.target.rsplit_once('/')).map(|(folder, _)| format!("{folder}/"));
        match (dice.random_range(0..4), folder) {
            (0, Some(prefix)) => Scope { prefix, ..self.widest() },
            (1, _) => Scope { method: "PUT", ..self.widest() },
            (2, _) if !self.is_of_puts => Scope { method: "GET", ..self.widest() },
            _ => self.widest(),
        }
    }

    fn inject(&self, proxy: &FaultyHttp, scope: &Scope) {
        proxy.inject(scope.method, &scope.prefix, self.fault.clone(), u32::MAX);
    }

    fn count_met(&mut self, proxy: &FaultyHttp) {
        self.met_count += proxy.take_seen().iter().filter(|seen| seen.fault.as_ref() == Some(&self.fault)).count();
    }
}

impl Nemesis for Partial {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        let proxy = &world.store().proxy;
        let scope = self.choose(&proxy.take_seen(), dice);
        self.inject(proxy, &scope);
        self.widen_at = (scope != self.widest()).then(|| Instant::now() + WIDEN_AFTER);
        Ok(json!({"method": scope.method, "prefix": scope.prefix}))
    }

    fn again(&mut self, world: &World) {
        let proxy = &world.store().proxy;
        self.count_met(proxy);
        if self.met_count == 0 && self.widen_at.take_if(|at| *at <= Instant::now()).is_some() {
            self.inject(proxy, &self.widest());
            self.is_widened = true;
        }
    }

    fn look(&mut self, world: &World) -> Bite {
        self.count_met(&world.store().proxy);
        Bite { bit: self.met_count > 0, evidence: json!({"requests": self.met_count, "widened": self.is_widened}) }
    }

    fn seconds(&self) -> std::ops::Range<f64> {
        3.0..5.0
    }

    fn end(&mut self, world: &World) {
        world.store().proxy.heal();
    }
}

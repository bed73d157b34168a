//! Faults of the object store: an S3 server in this process, behind a proxy that can delay, drop or damage requests and
//! answers.

use super::{Bite, Nemesis};
use crate::run::world::World;
use holdfast_tests::faulty_http::{Fault, FaultyHttp, Seen};
use holdfast_tests::process::{self, Leftover};
use holdfast_tests::s3::{ACCESS_KEY, BUCKET, S3Server, SECRET_KEY};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use std::time::Duration;

/// The store shares this process with hundreds of client threads. It runs before them, so that a busy machine does not
/// look like a fault of the store.
const NICE: libc::c_int = -10;

/// The object store. Clients reach it at an address of the cluster's network.
pub struct Store {
    host: String,
    pub(super) proxy: FaultyHttp,
    /// Dropping it deletes the objects.
    pub(crate) server: S3Server,
}

impl Store {
    pub fn start(host: &str) -> Store {
        std::thread::scope(|scope| scope.spawn(|| Store::start_with_priority(host)).join().expect("the store starts"))
    }

    /// Raises the priority of the calling thread, from which the threads of the server and the proxy inherit it.
    fn start_with_priority(host: &str) -> Store {
        // SAFETY: it has no pointers, and changes only the calling thread.
        unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICE) };
        let server = S3Server::start();
        // An interrupted run drops nothing.
        process::register(Leftover::Directory(server.bucket_dir().parent().expect("its directory").to_owned()));
        Store { host: host.to_owned(), proxy: FaultyHttp::start_on(host, server.port(), false), server }
    }

    /// For `holdfast format --storage s3 --bucket`.
    pub(crate) fn bucket_url(&self) -> String {
        format!("http://{}:{}/{BUCKET}", self.host, self.proxy.port)
    }

    pub fn env() -> [(&'static str, &'static str); 2] {
        [("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum How {
    Down,
    Slow,
    RepliesLost,
    WrongBytes,
    Loses,
}

impl How {
    /// The faults for requests that put an object, and for others.
    fn faults(self) -> [Vec<Fault>; 2] {
        let both = |fault: Fault| [vec![fault.clone()], vec![fault]];
        match self {
            How::Down => both(Fault::Reset),
            How::Slow => both(Fault::Slow(Duration::from_millis(700))),
            How::RepliesLost => both(Fault::ReplyLost),
            How::WrongBytes => {
                let of_gets = vec![Fault::FlipReply, Fault::OtherBody, Fault::CutBody, Fault::Empty];
                [vec![Fault::FlipRequest], of_gets]
            }
            How::Loses => [vec![Fault::Swallow], Vec::new()],
        }
    }

    /// The part of requests that are affected.
    fn percent(self) -> u32 {
        match self {
            How::Down | How::Slow => 100,
            How::RepliesLost => 50,
            How::WrongBytes | How::Loses => 30,
        }
    }
}

pub struct Spoil {
    how: How,
    met: usize,
}

impl Spoil {
    pub(crate) fn of(how: How) -> Spoil {
        Spoil { how, met: 0 }
    }

    /// How many requests were affected since the last call.
    fn met_count(&self, world: &World) -> usize {
        let faults = self.how.faults().concat();
        let is_hit = |seen: &Seen| seen.fault.as_ref().is_some_and(|fault| faults.contains(fault));
        world.store().proxy.take_seen().iter().filter(|seen| is_hit(seen)).count()
    }
}

impl Nemesis for Spoil {
    fn begin(&mut self, world: &World, dice: &mut StdRng) -> Result<Value, String> {
        world.store().proxy.take_seen();
        let (percent, [of_puts, of_gets]) = (self.how.percent(), self.how.faults());
        world.store().proxy.storm(percent, dice.random(), &of_puts, &of_gets);
        Ok(json!({"percent": percent}))
    }

    fn look(&mut self, world: &World) -> Bite {
        self.met += self.met_count(world);
        Bite { bit: self.met > 0, evidence: json!({"requests": self.met}) }
    }

    fn end(&mut self, world: &World) {
        world.store().proxy.heal();
    }
}

//! A mount as its kernel sees it: numbered requests, interrupts, and servers that replace each other.

use super::link::Link;
use crate::dice;
use crate::server::copy_notes;
use crate::store::Uplink;
use crate::writeback::{self, MountClient};
use holdfast_data::{Data, DataConfig};
use holdfast_meta::MetaApi;
use holdfast_notes::kinds;
use holdfast_vfs::interrupt::{Interrupts, Waiter};
use holdfast_vfs::process::Lives;
use holdfast_vfs::{RequestState, Vfs, VfsOptions, pushes};
use parking_lot::Mutex;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

#[derive(Clone, Copy, Debug)]
pub struct Signal {
    pub at: Instant,
    /// It kills the caller. That may be a child such as flock(1), whose parent keeps the open file.
    pub is_fatal: bool,
}

#[derive(Clone, Copy)]
pub enum Death {
    KilledAt(Instant),
    /// The process has called exit(2).
    Exit,
}

/// How each process ends. It has one thread.
#[derive(Clone, Default)]
pub struct Deaths(pub Arc<Mutex<HashMap<u32, Death>>>);

impl Lives for Deaths {
    fn process_of(&self, thread: u32) -> u32 {
        thread
    }

    fn is_exiting(&self, thread: u32) -> bool {
        let has_exited = matches!(self.0.lock().get(&thread), Some(Death::Exit));
        has_exited || self.is_killed(thread)
    }

    fn is_killed(&self, thread: u32) -> bool {
        matches!(self.0.lock().get(&thread), Some(Death::KilledAt(at)) if *at <= Instant::now())
    }
}

pub struct Machine {
    pub deaths: Deaths,
    server: watch::Sender<Arc<Vfs>>,
    /// That of `server`.
    link: RefCell<Arc<Link>>,
    /// That of `server`.
    client: RefCell<MountClient>,
    pub uplink: Arc<Uplink>,
    requests_count: Cell<u64>,
    /// Only outages, kills and expired sessions justify a fence.
    pub had_fault: Cell<bool>,
    /// Only an outage of the cluster or the store justifies that a change is given up.
    pub had_outage: Cell<bool>,
    /// Only an outage of the cluster justifies that a killed process does not end, or that steps are lost.
    pub was_cut_off: Cell<bool>,
}

/// It changes whenever the cluster ends a machine's session or takes its directory. Only then may the machine lose what
/// `--writeback` has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Standing {
    session: u64,
    /// None: the session has ended.
    seizures_count: Option<u32>,
}

fn start_server(client: &MountClient, leases: bool, deaths: Deaths) -> Arc<Vfs> {
    let data = Data::new(client.meta.clone(), client.blocks.clone(), DataConfig::default());
    let mut options = VfsOptions::default();
    options.leases = leases;
    let vfs = Vfs::new(client.meta.clone(), data, options);
    vfs.set_lives(Box::new(deaths));
    tokio::spawn(pushes::run(vfs.clone()));
    vfs
}

impl Machine {
    /// Draws the options of the mount.
    pub fn start(link: Link, uplink: Uplink) -> Machine {
        let has_writeback = writeback::draw();
        let leases = has_writeback || !dice::one_in(4);
        dice::trace(format_args!("session {}: leases: {leases}, writeback: {has_writeback}", link.session()));
        let uplink = Arc::new(uplink);
        let deaths = Deaths::default();
        let link = Arc::new(link);
        let client = MountClient::start(link.clone(), &uplink, has_writeback);
        let server = watch::Sender::new(start_server(&client, leases, deaths.clone()));
        Machine {
            deaths,
            server,
            link: RefCell::new(link),
            client: RefCell::new(client),
            uplink,
            requests_count: Cell::new(0),
            had_fault: Cell::new(false),
            had_outage: Cell::new(false),
            was_cut_off: Cell::new(false),
        }
    }

    pub fn link(&self) -> Arc<Link> {
        self.link.borrow().clone()
    }

    pub fn client(&self) -> MountClient {
        self.client.borrow().clone()
    }

    pub fn standing(&self) -> Standing {
        let session = self.link().current();
        Standing { session: session.session(), seizures_count: session.seizures_count() }
    }

    /// Whether a loss of what `--writeback` has answered is justified since then.
    pub fn may_have_lost_since(&self, then: Standing) -> bool {
        self.client().has_writeback() && (self.standing() != then || then.seizures_count.is_none())
    }

    /// Whether the mount has reported a loss of what `--writeback` has answered.
    pub fn has_lost_steps(&self) -> bool {
        self.client().meta.losses() > 0
    }

    /// Hands over at a moment when no answer to a mutation is on its way, because the model does not pass answers on.
    pub async fn hand_over_between_answers(&self) {
        self.client().prepare_hand_over().await;
        self.link().travel().await;
        while self.link().awaits_answer() {
            sleep(Duration::from_millis(1)).await;
        }
        self.hand_over();
    }

    /// The next server gets a copy of the notes, because the tasks of the old one cannot be killed.
    pub fn hand_over(&self) {
        let old = self.server.borrow().clone();
        let mut parcel = old.notes().begin_parcel().expect("shared memory");
        old.data().pack_dirty(&mut parcel);
        self.client().stop(&mut parcel);
        parcel.leave().expect("shared memory");
        let found = old.notes().read().expect("sound notes");
        let parcel = old.notes().read_parcel(&found).expect("a sound parcel");
        let link = Arc::new(self.link().replace());
        let client = MountClient::start(link.clone(), &self.uplink, self.client().has_writeback());
        let new = start_server(&client, old.options().leases, self.deaths.clone());
        copy_notes::<kinds::Dir>(&found, new.notes());
        copy_notes::<kinds::Handle>(&found, new.notes());
        copy_notes::<kinds::HeldLocks>(&found, new.notes());
        copy_notes::<kinds::Delegation>(&found, new.notes());
        copy_notes::<kinds::WideDelegation>(&found, new.notes());
        copy_notes::<kinds::SliceIds>(&found, new.notes());
        copy_notes::<kinds::Abandoned>(&found, new.notes());
        new.go_on(client.resume(&new, &found, &parcel.expect("it was left")));
        self.client.replace(client);
        self.link.replace(link);
        self.server.send_replace(new);
    }

    pub fn vfs(&self) -> Arc<Vfs> {
        self.server.borrow().clone()
    }

    /// Sends a request to each new server until one has answered.
    pub async fn request<T>(
        &self,
        signal: Option<Signal>,
        work: impl AsyncFn(&Arc<Vfs>, &Arc<RequestState>) -> T,
    ) -> T {
        let id = self.requests_count.get() + 1;
        self.requests_count.set(id);
        let mut servers = self.server.subscribe();
        let mut is_repeated = false;
        loop {
            let vfs = servers.borrow_and_update().clone();
            let interrupts = Arc::new(Interrupts::default());
            let state = Arc::new(RequestState::new(vfs.notes().request(id, is_repeated)));
            let answer = interrupts.register(id, state.clone(), Waiter::default()).run(Box::pin(work(&vfs, &state)));
            let send_signal = async {
                if let Some(signal) = signal {
                    sleep_until(signal.at).await;
                    interrupts.interrupt(id);
                    if signal.is_fatal {
                        self.had_fault.set(true);
                        interrupts.kill(id);
                    }
                }
                std::future::pending().await
            };
            tokio::select! {
                biased;
                _ = servers.changed() => is_repeated = true,
                answer = answer => return answer,
                () = send_signal => {}
            }
        }
    }
}

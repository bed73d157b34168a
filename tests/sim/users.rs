//! Who uses the cluster in a run: the clients, and an administrator if the plan has a repair or a backup.

use crate::admin::Admin;
use crate::ahead::Ahead;
use crate::carry::Port;
use crate::client::{Client, Crowd};
use crate::net::Net;
use crate::plan::Plan;
use crate::prefetches;
use crate::repair::Progress;
use crate::world::TICK;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::runtime::Runtime;

/// Clients have addresses in the network too.
const FIRST_CLIENT: u64 = 100;
const ADMIN: u64 = 201;

/// Starts the clients and the administrator. Returns the progress of the repair, if the run has one.
pub fn start(
    plan: &Plan,
    runtime: &Runtime,
    net: &Arc<Net>,
    crowd: &Arc<Crowd>,
    rng: &mut StdRng,
) -> Option<Arc<Progress>> {
    let port = |id| Arc::new(Port { net: net.clone(), id });
    let servers: Vec<u64> = (1..=plan.machines_count()).collect();
    let admin = || Admin { port: port(ADMIN), servers: servers.clone(), crowd: crowd.clone() };
    let repair = plan.damage().map(|damage| {
        let progress = Arc::new(Progress::default());
        runtime.spawn(admin().restore_and_repair(damage, progress.clone()));
        progress
    });
    if plan.has_backup() {
        runtime.spawn(admin().back_up());
    }
    let tree = Arc::new(prefetches::Tree::default());
    for id in 0..plan.clients_count() + plan.prefetchers_count() {
        let (prefetcher, tree) = (id.checked_sub(plan.clients_count()), tree.clone());
        let (rng, repair) = (StdRng::seed_from_u64(rng.random()), repair.clone());
        let mut client = Client::new(id, port(FIRST_CLIENT + id), servers.clone(), crowd.clone(), rng);
        if id == 1 && (repair.is_some() || plan.has_backup()) {
            client.ahead = Some(Ahead::new());
        }
        if plan.has_lasting_condition() {
            // An owner that stands still would delay the others, whatever the cluster does.
            client.ahead = None;
        }
        runtime.spawn(async move {
            // A client formats the volume if there is none.
            while repair.as_ref().is_some_and(|repair| !repair.is_restored.load(Ordering::SeqCst)) {
                tokio::time::sleep(Duration::from_millis(TICK)).await;
            }
            match prefetcher {
                Some(number) => prefetches::run(client, tree, number == 0).await,
                None => client.run().await,
            }
        });
    }
    repair
}

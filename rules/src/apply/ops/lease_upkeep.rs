//! Lease upkeep: chooses the one process that runs backups and checks, among all that offer to. A process keeps
//! the lease while it renews it, unless another one has the backup keys of more volumes.

use crate::apply::context::{Context, Ruling};
use crate::store::upkeep_record::Upkeep;
use crate::store::{keys, txn::Txn};
use holdfast_proto::checks::{KEYLESS_VOLUMES_MAX, LEASE_S, TEXT_BYTES_MAX};
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, pb};

const MACHINES_MAX: usize = 16;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::LeaseUpkeepOp) -> Ruling<pb::LeaseUpkeepReply> {
    if !(1..=TEXT_BYTES_MAX).contains(&op.runner.len()) {
        return Err(FsErrno::Inval.into());
    }
    let Upkeep(mut old) = Upkeep::of(txn, keys::CLUSTER)?;
    if let Some(machine) = op.machine.as_ref().filter(|_| cx.supports(Feature::UpkeepMachines)) {
        if machine.host.len() > TEXT_BYTES_MAX || machine.keyless_volumes.len() > KEYLESS_VOLUMES_MAX {
            return Err(FsErrno::Inval.into());
        }
        old.machines.retain(|other| other.host != machine.host && cx.now.sec.saturating_sub(other.offered) < LEASE_S);
        if old.machines.len() < MACHINES_MAX {
            old.machines.push(pb::UpkeepMachine { offered: cx.now.sec, ..machine.clone() });
        }
        txn.put(&keys::upkeep(keys::CLUSTER), &Upkeep(old.clone()));
    }
    let missing_keys = op.missing_keys.filter(|_| cx.supports(Feature::Custody));
    let takes_over = !op.ends && missing_keys.is_some_and(|count| count < old.missing_keys);
    if old.runner != op.runner && cx.now.sec < old.leased_until && !takes_over {
        return Ok(pb::LeaseUpkeepReply { runner: old.runner });
    }
    let leased_until = cx.now.sec.saturating_add(if op.ends { 0 } else { LEASE_S });
    let missing_keys = missing_keys.unwrap_or(0);
    let new = pb::UpkeepState { runner: op.runner.clone(), leased_until, periods: op.periods, missing_keys, ..old };
    txn.put(&keys::upkeep(keys::CLUSTER), &Upkeep(new));
    Ok(pb::LeaseUpkeepReply { runner: op.runner.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::TestFs;
    use crate::store::KvCommit;

    /// Each operation takes a second here.
    #[test]
    fn the_lease_passes_on_when_it_runs_out_or_is_given_up() {
        let mut fs = TestFs::new();
        let mut ask = |runner: &str, ends| {
            let op = pb::LeaseUpkeepOp { runner: runner.into(), ends, ..Default::default() };
            fs.unsessioned(op).expect("answers").runner
        };
        assert_eq!(ask("a", false), "a");
        (1..LEASE_S).for_each(|second| assert_eq!(ask("b", second % 2 == 0), "a"));
        assert_eq!([ask("b", false), ask("a", false), ask("b", true), ask("a", false)], ["b", "b", "b", "a"]);
    }

    #[test]
    fn a_machine_is_recorded_while_it_offers_to_work() {
        let mut fs = TestFs::new();
        let mut offer = |host: &str| {
            let machine = Some(pb::UpkeepMachine { host: host.into(), ..Default::default() });
            let op = pb::LeaseUpkeepOp { runner: host.into(), machine, ..Default::default() };
            fs.unsessioned(op).expect("answers");
            let Upkeep(state) = fs.store().view(|view| Upkeep::of(view, keys::CLUSTER)).expect("reads");
            state.machines.into_iter().map(|machine| machine.host).collect::<String>()
        };
        assert_eq!([offer("a"), offer("b"), offer("a")], ["a", "ab", "ba"]);
        assert_eq!((0..LEASE_S).map(|_| offer("a")).last().as_deref(), Some("a"));
    }

    #[test]
    fn only_a_process_with_more_backup_keys_takes_a_valid_lease() {
        let mut fs = TestFs::new();
        let mut ask = |runner: &str, missing_keys| {
            let op = pb::LeaseUpkeepOp { runner: runner.into(), missing_keys, ..Default::default() };
            fs.unsessioned(op).expect("answers").runner
        };
        assert_eq!([ask("a", Some(2)), ask("b", Some(2)), ask("b", None)], ["a"; 3]);
        assert_eq!([ask("b", Some(1)), ask("a", Some(2))], ["b"; 2]);
    }
}

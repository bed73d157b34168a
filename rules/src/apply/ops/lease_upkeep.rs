//! Lease upkeep: chooses the one process that runs backups and checks, among all that offer to. A process keeps
//! the lease while it renews it, unless another one has the backup keys of more volumes.

use crate::apply::context::{Context, Ruling};
use crate::store::upkeep_record::Upkeep;
use crate::store::{keys, txn::Txn};
use holdfast_proto::checks::{LEASE_S, TEXT_BYTES_MAX};
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::LeaseUpkeepOp) -> Ruling<pb::LeaseUpkeepReply> {
    if !(1..=TEXT_BYTES_MAX).contains(&op.runner.len()) {
        return Err(FsErrno::Inval.into());
    }
    let Upkeep(old) = Upkeep::of(txn, keys::CLUSTER)?;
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

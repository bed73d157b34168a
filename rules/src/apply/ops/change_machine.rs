//! Change machine: records the keys of an invited machine, and their renewals. A key leaves the record only by being
//! revoked.
//!
//! From feature level 7 on, `invite` records each key under the identity of its machine. So no copy of the authority
//! needs to know all keys. `init` records the key of its own node, so that any other node can revoke it.
//! - A key has a deadline until `join` reports it as used. The leader revokes a key whose deadline has passed.
//! - `leave` gives its own key a deadline of three seconds. A revocation at once would cut off the reply.
//! - The leader removes the grants of a name before it revokes that name, and before its last key leaves. An invitation
//!   that expires keeps them, because a machine without a record may use the name.
//! - A revocation by name revokes all recorded keys. From then on, a client of that name needs a key that was invited
//!   later. This also shuts out keys that the cluster has never seen.
//! - Nodes are refused only by key. A node that lags may know of a revoked name, but not of the next invitation. It
//!   would refuse the very leader that has that entry.
//! - For a renewal, a machine stores its certificate beside its key. `upkeep` on a machine with the authority verifies
//!   it, and replaces it by a new one for the same key, identity and hosts. No private key passes through the cluster.
//! - Backups have the revoked names. They list the keys of unused invitations as revoked.

use crate::apply::context::{Context, Ruling};
use crate::store::machine_record::{self, Machine, has_expired};
use crate::store::revocation_record::{self, Revoked, Version, is_revoked};
use crate::store::{keys, txn::Txn};
use holdfast_daemon::credentials::certificate::{Identity, is_key_id};
use holdfast_proto::FsErrno;
use holdfast_proto::limits::REVOCATIONS_MAX;
use holdfast_proto::pb::{self, MachineChange};

const MACHINES_MAX: usize = 16_384;
/// Of one machine.
const KEYS_MAX: usize = 64;
const CERTIFICATE_BYTES_MAX: usize = 2048;
/// A revocation cuts the connection of the machine that leaves, so its reply needs a head start.
const LEAVE_DELAY_S: i64 = 3;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::ChangeMachineOp) -> Ruling<pb::Empty> {
    let names_key = !matches!(op.change(), MachineChange::Revoke | MachineChange::Expire);
    if Identity::parse(&op.identity).is_none()
        || (names_key && !is_key_id(&op.key_id))
        || op.certificate.len() > CERTIFICATE_BYTES_MAX
    {
        return Err(FsErrno::Inval.into());
    }
    if is_revoked(txn, &op.sender_key_id)? || (names_key && is_revoked(txn, &op.key_id)?) {
        return Err(FsErrno::Perm.into());
    }
    let old = machine_record::of(txn, &op.identity)?;
    let mut machine = old.clone();
    let revoked = change(&mut machine, op, cx.now.sec)?;
    if machine == old {
        return Ok(pb::Empty {});
    }
    // A recorded key can always be revoked. So the limit of revocations applies when a key is first seen.
    let is_new_key = names_key && old.keys.iter().all(|key| key.key_id != op.key_id);
    if machine.keys.len() > KEYS_MAX
        || (is_new_key && revocation_record::all(txn)?.len() >= REVOCATIONS_MAX)
        || (is_blank(&old) && machine_record::all(txn)?.len() >= MACHINES_MAX)
    {
        return Err(FsErrno::NoSpc.into());
    }

    let version = Version(revocation_record::version(txn)?.wrapping_add(1));
    txn.put(&keys::revocations(), &version);
    for key_id in revoked {
        txn.put(&keys::revoked(&key_id), &Revoked(pb::Revocation { key_id, identity: op.identity.clone() }));
    }
    if is_blank(&machine) {
        txn.delete(&keys::machine(&op.identity));
    } else {
        txn.put(&keys::machine(&op.identity), &Machine(machine));
    }
    Ok(pb::Empty {})
}

fn is_blank(machine: &pb::Machine) -> bool {
    machine.keys.is_empty() && !machine.was_revoked
}

/// Returns the keys to revoke.
fn change(machine: &mut pb::Machine, op: &pb::ChangeMachineOp, now: i64) -> Result<Vec<String>, FsErrno> {
    let plain = pb::MachineKey { key_id: op.key_id.clone(), ..Default::default() };
    match (op.change(), machine.keys.iter_mut().find(|key| key.key_id == op.key_id)) {
        (MachineChange::Unspecified, _) => return Err(FsErrno::Inval),
        (MachineChange::Invite, None) => {
            let expires = if op.lifetime_s == 0 { 0 } else { now.saturating_add(op.lifetime_s.into()) };
            machine.keys.push(pb::MachineKey { expires, ..plain });
        }
        // A retry must not give a used key a deadline. An invitation from below level 7 has no record.
        (MachineChange::Invite, Some(_)) | (MachineChange::Confirm, None) => {}
        (MachineChange::Confirm, Some(key)) if has_expired(key, now) => return Err(FsErrno::Perm),
        (MachineChange::Confirm, Some(key)) => *key = plain,
        (MachineChange::RequestRenewal | MachineChange::Renew | MachineChange::Leave, None) => {
            return Err(FsErrno::NoEnt);
        }
        (MachineChange::RequestRenewal | MachineChange::Renew, Some(key)) => {
            key.certificate = op.certificate.clone();
            key.is_renewed = op.change() == MachineChange::Renew;
        }
        (MachineChange::Leave, Some(key)) => {
            let soon = now.saturating_add(LEAVE_DELAY_S);
            key.expires = if key.expires == 0 { soon } else { key.expires.min(soon) };
        }
        (MachineChange::Expire, _) => {
            return Ok(machine.keys.extract_if(.., |key| has_expired(key, now)).map(|key| key.key_id).collect());
        }
        (MachineChange::Revoke, _) => {
            if machine.keys.iter().any(|key| key.key_id == op.sender_key_id) {
                return Err(FsErrno::Perm);
            }
            machine.was_revoked = true;
            return Ok(machine.keys.drain(..).map(|key| key.key_id).collect());
        }
    }
    Ok(Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::TestFs;
    use crate::store::KvCommit;
    use MachineChange::{Confirm, Expire, Invite, Leave, RequestRenewal, Revoke};

    /// Each operation takes a second here, and an invitation lasts three.
    fn send(fs: &mut TestFs, change: MachineChange, identity: &str, key: &str) -> Result<(), FsErrno> {
        let op = pb::ChangeMachineOp {
            change: change.into(),
            identity: identity.to_owned(),
            key_id: key.repeat(32),
            lifetime_s: 3,
            ..Default::default()
        };
        fs.unsessioned(op).map(drop)
    }

    fn refused(fs: &TestFs, identity: &str) -> Vec<&'static str> {
        let is_refused =
            |key: &str| fs.store().view(|view| machine_record::is_refused(view, identity, &key.repeat(32)));
        ["a", "b", "c"].into_iter().filter(|key| is_refused(key).expect("reads")).collect()
    }

    #[test]
    fn only_an_unused_key_expires() {
        let mut fs = TestFs::new();
        for (change, key) in [(Invite, "a"), (Invite, "b"), (Confirm, "a"), (Invite, "a")] {
            assert_eq!(send(&mut fs, change, "client/x", key), Ok(()));
        }
        assert_eq!(send(&mut fs, Confirm, "client/x", "b"), Err(FsErrno::Perm));
        assert_eq!(send(&mut fs, RequestRenewal, "client/x", "c"), Err(FsErrno::NoEnt));
        assert_eq!(send(&mut fs, Expire, "client/x", ""), Ok(()));
        assert_eq!(refused(&fs, "client/x"), ["b"]);
    }

    #[test]
    fn the_key_of_a_machine_that_leaves_outlasts_the_reply() {
        let mut fs = TestFs::new();
        for change in [Invite, Confirm, Leave, Leave, Expire] {
            assert_eq!(send(&mut fs, change, "node/x", "a"), Ok(()));
        }
        assert!(refused(&fs, "node/x").is_empty());
        assert_eq!(send(&mut fs, Expire, "node/x", ""), Ok(()));
        assert_eq!(refused(&fs, "node/x"), ["a"]);
    }

    #[test]
    fn a_revoked_name_covers_the_unknown_keys_of_a_client_but_no_later_invitation() {
        for (identity, expected) in [("client/x", &["a", "c"][..]), ("node/x", &["a"])] {
            let mut fs = TestFs::new();
            for (change, key) in [(Invite, "a"), (Revoke, ""), (Invite, "b"), (Confirm, "c")] {
                assert_eq!(send(&mut fs, change, identity, key), Ok(()));
            }
            assert_eq!(send(&mut fs, Invite, identity, "a"), Err(FsErrno::Perm));
            assert_eq!(refused(&fs, identity), expected);
        }
    }
}

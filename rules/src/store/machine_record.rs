//! The record MACHINE, a `pb::Machine`, from feature level 7 on.

use super::codec::{Reader, Record, Writer};
use super::keys::{self, kind};
use super::{KvRead, StoreError, read, revocation_record};
use holdfast_daemon::credentials::certificate::{Identity, Role};
use holdfast_proto::pb;
use prost::Message;
use std::ops::ControlFlow;

pub(crate) struct Machine(pub pb::Machine);

impl Record for Machine {
    const KIND: u8 = kind::MACHINE;
    const SIZE_HINT: usize = 128;
    fn write(&self, out: &mut Writer) {
        out.rest(&self.0.encode_to_vec());
    }
    fn read(input: &mut Reader<'_>) -> Result<Self, StoreError> {
        pb::Machine::decode(input.rest()).map(Machine).map_err(|error| input.damaged(&error.to_string()))
    }
}

/// An unknown identity has no keys.
pub fn of(view: &dyn KvRead, identity: &str) -> Result<pb::Machine, StoreError> {
    let found = read::record::<Machine>(view, &keys::machine(identity))?;
    Ok(found.map_or_else(|| pb::Machine { identity: identity.to_owned(), ..Default::default() }, |found| found.0))
}

pub fn all(view: &dyn KvRead) -> Result<Vec<pb::Machine>, StoreError> {
    let prefix = keys::machine("");
    let mut found = Vec::new();
    read::scan(view, &prefix, &prefix.end(), |_, value| {
        found.push(Machine::decode(value)?.0);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

pub(crate) fn has_expired(key: &pb::MachineKey, now: i64) -> bool {
    key.expires != 0 && key.expires <= now
}

/// Whether the revocation of the name covers this key. Nodes are refused only by key
/// (rules/src/apply/ops/change_machine.rs).
pub fn excludes(machine: &pb::Machine, key_id: &str) -> bool {
    machine.was_revoked
        && machine.keys.iter().all(|key| key.key_id != key_id)
        && Identity::parse(&machine.identity).is_some_and(|owner| owner.role != Role::Node)
}

/// Whether a certificate is revoked, by its key or by its name.
pub fn is_refused(view: &dyn KvRead, identity: &str, key_id: &str) -> Result<bool, StoreError> {
    Ok(revocation_record::is_revoked(view, key_id)? || excludes(&of(view, identity)?, key_id))
}

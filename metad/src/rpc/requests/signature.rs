//! Writes the caller's identity into each request, whatever the client put there, and encrypts credentials.
//! Gives each mutation of a session its fingerprint.
//!
//! The identity is also mixed into the session's key, which the client draws at random. The state machine compares the
//! result with the value that it stored when the session was opened. So one comparison protects a session on every
//! node, also through relays, and a stolen key is worthless under another certificate.
//!
//! Without TLS the identity is empty, and the cluster trusts every caller. So such a node admits only its own user and
//! root (daemon/src/net/local_user.rs), unless it has `--insecure`.

use crate::sealing::Sealing;
use crc_fast::CrcAlgorithm;
use holdfast_proto::pb::{self, mutation::Op, request};
use holdfast_proto::session_key;
use prost::Message;
use std::sync::Arc;

/// The owner of the requests on a stream.
pub struct Signature {
    /// Empty without TLS.
    pub identity: String,
    sealing: Arc<Sealing>,
}

impl Signature {
    pub(crate) fn of(identity: String, sealing: Arc<Sealing>) -> Signature {
        Signature { identity, sealing }
    }

    /// The value that the state stores as the key of a session that this client opens with `key`.
    pub fn bind(&self, key: u64) -> u64 {
        session_key::bound(key, &self.identity)
    }

    pub(crate) fn sign(&self, body: &mut request::Body) {
        match body {
            request::Body::Mutation(mutation) => {
                // First, because credentials are encrypted differently each time.
                mutation.fingerprint = if mutation.session == 0 { 0 } else { fingerprint(mutation) };
                mutation.key = if mutation.session == 0 { 0 } else { self.bind(mutation.key) };
                match &mut mutation.op {
                    Some(Op::OpenSession(op)) => op.identity.clone_from(&self.identity),
                    Some(Op::FormatVolume(op)) => {
                        if let Some(settings) = &mut op.settings {
                            self.seal(settings.storage.as_mut());
                            self.seal(settings.derived_key.as_deref_mut());
                        }
                    }
                    Some(Op::ConfigVolume(op)) => {
                        self.seal(op.storage.as_mut());
                        self.seal(op.derived_key.as_deref_mut());
                        if let Some(roles) = &mut op.role_keys {
                            self.seal(roles.reader.as_mut());
                            self.seal(roles.writer.as_mut());
                        }
                    }
                    Some(Op::SetReplica(pb::SetReplicaOp { replica: Some(replica), .. })) => {
                        self.seal(replica.storage.as_mut());
                        self.seal(replica.readers.as_mut());
                    }
                    Some(Op::SetSource(op)) => self.seal(op.credentials.as_mut()),
                    _ => {}
                }
            }
            request::Body::Query(query) => {
                // Also with a session: questions about volumes go by the identity alone.
                query.identity.clone_from(&self.identity);
                query.key = self.bind(query.key);
            }
        }
    }

    /// Encrypts credentials before they enter the log.
    fn seal(&self, storage: Option<&mut pb::Storage>) {
        if let Some(storage) = storage {
            self.sealing.seal(storage);
        }
    }
}

/// The same for each retry, and never 0. It is logged, so that all nodes agree, whichever fields they can decode.
fn fingerprint(mutation: &mut pb::Mutation) -> u64 {
    // This differs between the retries.
    let lacks_blocks = std::mem::take(&mut mutation.lacks_blocks);
    let checksum = crc_fast::checksum(CrcAlgorithm::Crc64Nvme, &mutation.encode_to_vec());
    mutation.lacks_blocks = lacks_blocks;
    checksum.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_client_says_of_itself_is_overwritten() {
        let signature = Signature { identity: "client/a".into(), sealing: Arc::default() };
        let op = pb::OpenSessionOp { identity: "admin/root".into(), ..Default::default() };
        let mut open =
            request::Body::Mutation(pb::Mutation { op: Some(Op::OpenSession(op)), key: 5, ..Default::default() });
        signature.sign(&mut open);
        let request::Body::Mutation(pb::Mutation { op: Some(Op::OpenSession(op)), key: 0, .. }) = open else {
            panic!("{open:?}")
        };
        assert_eq!(op.identity, "client/a");
        for session in [0, 1] {
            let query = pb::Query { session, identity: "admin/root".into(), ..Default::default() };
            let mut list = request::Body::Query(query);
            signature.sign(&mut list);
            assert!(matches!(list, request::Body::Query(query) if query.identity == "client/a"));
        }
        let mut ask = request::Body::Query(pb::Query { session: 1, key: 7, ..Default::default() });
        signature.sign(&mut ask);
        assert!(matches!(ask, request::Body::Query(query) if query.key == session_key::bound(7, "client/a")));
    }

    #[test]
    fn the_retries_of_a_client_of_version_0_8_have_one_fingerprint() {
        /// The key of field 7, in which such a client sends another deadline with each retry.
        const DEADLINE_KEY: u8 = 7 << 3;
        let signature = Signature { identity: "client/a".into(), sealing: Arc::default() };
        let [first, second] = [1, 77].map(|deadline| {
            let mut bytes = pb::Mutation { session: 1, ..Default::default() }.encode_to_vec();
            bytes.extend([DEADLINE_KEY, deadline]);
            let mut copy = request::Body::Mutation(pb::Mutation::decode(&bytes[..]).expect("decodes"));
            signature.sign(&mut copy);
            copy
        });
        assert_eq!(first, second);
    }
}

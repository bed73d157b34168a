//! Answers the cluster's queries from a past state, by the cluster's own rules. It adds the few records that no backup
//! has: the volume's name and settings, the feature level, and one read-only session.

use super::table::{Reader, Table};
use bytes::Bytes;
use holdfast_common::error::{ClientError, with_causes};
use holdfast_proto::version::levels;
use holdfast_proto::{ROOT_INO, pb};
use holdfast_rules::apply::{Verdict, lasting};
use holdfast_rules::query;
use holdfast_rules::store::codec::Record;
use holdfast_rules::store::level_record::Level;
use holdfast_rules::store::memtable::{Changes, Layered};
use holdfast_rules::store::records::{Access, Session, Settings, VolumeRef};
use holdfast_rules::store::{KvRead, StoreError, Visit, keys, read};
use std::ops::ControlFlow;
use std::sync::Arc;

const VOLUME: u32 = 1;
const SESSION: u64 = 1;
const SESSION_KEY: u64 = 1;

pub struct State {
    pub(super) table: Arc<Table>,
    added: Changes,
}

impl State {
    /// Reads the first part, so that a wrong key or a backup without a root fails here.
    pub(super) async fn open(table: Table, settings: &pb::VolumeSettings) -> Result<State, ClientError> {
        let access = Access { root: ROOT_INO, read_only: true };
        let session = Session { volume: VOLUME, opened_index: 0, watermark: 0, key: SESSION_KEY, access };
        let added = [
            (keys::level(), Level(levels().newest).encode()),
            (keys::session(SESSION), session.encode()),
            (keys::volume_name(&settings.name), VolumeRef(VOLUME).encode()),
            (keys::settings(VOLUME), Settings(pb::VolumeSettings { id: VOLUME, ..settings.clone() }).encode()),
        ];
        let added = added.into_iter().map(|(key, value)| (key.to_bytes(), Some(value))).collect();
        let state = State { table: Arc::new(table), added };
        let usage = state.read(|view| read::usage(view, VOLUME)).await?;
        let root = state.read(|view| read::inode(view, VOLUME, ROOT_INO)).await?;
        if usage.block_bytes != settings.block_size || !root.is_some_and(|root| root.is_dir()) {
            return Err(ClientError::Damaged("the backup has no root directory, or two block sizes".to_owned()));
        }
        Ok(state)
    }

    pub fn session(&self) -> pb::OpenSessionReply {
        pb::OpenSessionReply { session: SESSION, volume: VOLUME, root: ROOT_INO, read_only: true, path: String::new() }
    }

    /// The encoded reply.
    ///
    /// # Errors
    /// A refusal, or a part of the backup is missing or damaged.
    pub async fn answer(&self, creds: &pb::Creds, ask: pb::query::Ask) -> Result<Bytes, ClientError> {
        let creds = Some(creds.clone());
        let query = pb::Query { session: SESSION, key: SESSION_KEY, creds, ask: Some(ask), ..Default::default() };
        match self.read(|view| query::answer(view, &query)).await? {
            Verdict::Reply(reply) => Ok(reply),
            Verdict::Refused(errno) => Err(errno.into()),
            Verdict::Failed(code) => Err(ClientError::Failed(format!("a backup cannot answer this query: {code:?}"))),
        }
    }

    /// Repeats `read` until it has all the parts that it needs.
    async fn read<T>(&self, read: impl Fn(&dyn KvRead) -> Result<T, StoreError>) -> Result<T, ClientError> {
        loop {
            let part = match read(&Layered { upper: &self.added, lower: &InVolume(self.table.reader()) }) {
                Ok(found) => return Ok(found),
                Err(StoreError::Unknown(part)) => part as usize,
                Err(error) => return Err(ClientError::Damaged(format!("backup: {}", with_causes(&error)))),
            };
            self.table.load(part).await?;
        }
    }
}

/// The table, with the keys that a node would have.
struct InVolume<'a>(Reader<'a>);

impl KvRead for InVolume<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let mut found = None;
        self.scan(key, &[key, &[0]].concat(), &mut |_, value| {
            found = Some(Bytes::copy_from_slice(value));
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    /// Each scan of a query stays within one kind of records.
    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        let is_stored = keys::volume_and_kind(start).is_some_and(|(of, kind)| of == VOLUME && lasting::lasts(kind));
        match keys::without_volume(start).zip(keys::without_volume(end)).filter(|_| is_stored) {
            Some((start, end)) => {
                self.0.scan(start, end, &mut |key, value| visit(&keys::in_volume(VOLUME, key), value))
            }
            None => Ok(()),
        }
    }
}

//! The guard of all deletions below a volume's prefix: only the cluster that the bucket names as its owner deletes, and
//! nobody does while that is in doubt. client/admin/src/volume/ownership.md has the design.

use super::claims::{self, Entry, Kind, Party, Verdict};
use super::pins::Pins;
use super::reservations;
use bytes::Bytes;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::{self, Cause, ObjectError, Store};
use holdfast_common::error::ClientError;
use holdfast_data::Data;
use holdfast_meta::MetaClient;
use holdfast_proto::pb;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

const TEXT: &[u8] = b"The name of this object says which Holdfast cluster may delete here. See `holdfast owner`.\n";
/// A long deletion looks at the bucket again after this time.
const PERMIT_MAX: Duration = Duration::from_secs(10);
const REMEDY: &str = "run `holdfast owner --take` on the cluster that should keep the volume, and `holdfast destroy` \
                      on the other";

/// The doubt of a cluster that shares its id with another one, and that of the one which the operator has given up.
pub const COPY_IS_ALIVE: &str = "a copy of this cluster, such as a cloned or reverted machine, has used these objects: \
                                 stop one of the two for good, and run `holdfast owner --take` on the other";
pub const COPY_HAS_TAKEN: &str = "a copy of this cluster has taken over these objects: stop this one for good, or run \
                                  `holdfast owner --take` here if the other one is gone";

/// Whether the other party of this doubt has the same cluster id.
pub fn is_about_copy(doubt: &str) -> bool {
    [COPY_IS_ALIVE, COPY_HAS_TAKEN].contains(&doubt)
}

/// The claims below one prefix, as one listing has shown them to one party.
#[derive(Debug)]
#[non_exhaustive]
pub struct Claims {
    store: Store,
    directory: String,
    own: Party,
    /// The highest generation comes first.
    pub entries: Vec<Entry>,
}

impl Claims {
    /// For a volume that the cluster need not have.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn find(meta: &MetaClient, settings: &pb::VolumeSettings) -> Result<Claims, ClientError> {
        let storage = settings.storage.clone().unwrap_or_default();
        Claims::read(object::open(&storage, &volume_prefix(settings), Arc::default())?, meta, settings).await
    }

    async fn read(store: Store, meta: &MetaClient, settings: &pb::VolumeSettings) -> Result<Claims, ClientError> {
        let own = Party { cluster: meta.cluster_id(), uuid: hex::encode(&settings.uuid) };
        let mut claims = Claims { store, directory: claims::directory(settings), own, entries: Vec::new() };
        claims.list().await?;
        Ok(claims)
    }

    async fn list(&mut self) -> Result<(), ClientError> {
        let listed = self.store.list(&self.directory).await?;
        let names = listed.iter().filter_map(|(key, _)| key.strip_prefix(&self.directory)?.strip_prefix('/'));
        self.entries = names.filter_map(Entry::parse).collect();
        self.entries.sort_by_key(|entry| std::cmp::Reverse(entry.generation));
        Ok(())
    }

    /// Stands for all copies of this cluster. Its id differs, so that clients of version 0.6 see a rival too.
    fn copy(&self) -> Party {
        Party { cluster: format!("{}0", self.own.cluster), uuid: self.own.uuid.clone() }
    }

    fn key(&self, entry: &Entry) -> String {
        format!("{}/{}", self.directory, entry.name())
    }

    async fn put(&mut self, generation: u32, kind: Kind) -> Result<(), ClientError> {
        let entry = Entry { generation, kind, party: self.own.clone() };
        if self.own.cluster.is_empty() {
            return Err(ClientError::Unavailable("the nodes have not said their cluster id".to_owned()));
        }
        if self.entries.contains(&entry) {
            return Ok(());
        }
        self.store.put(&self.key(&entry), Bytes::from_static(TEXT)).await?;
        // Another party may have written at the same time. A store may list the new object late.
        self.list().await?;
        if !self.entries.contains(&entry) {
            self.entries.insert(0, entry);
        }
        Ok(())
    }

    /// Returns the new generation.
    async fn put_next(&mut self, kind: Kind) -> Result<u32, ClientError> {
        let generation = self.entries.iter().map(|entry| entry.generation).max().unwrap_or(0).saturating_add(1);
        self.put(generation, kind).await.map(|()| generation)
    }

    async fn remove(&self, is_due: impl Fn(&Entry) -> bool) -> Result<(), ClientError> {
        // The oldest goes first, so that an interruption makes no earlier claim the last one.
        for entry in self.entries.iter().rev().filter(|entry| is_due(entry)) {
            self.store.delete(&self.key(entry)).await?;
        }
        Ok(())
    }

    /// Asks for a claim that the listing lacks.
    async fn look_for(&mut self, generation: u32) -> Result<(), ClientError> {
        for kind in [Kind::Claimed, Kind::Taken] {
            let entry = Entry { generation, kind, party: self.own.clone() };
            match self.store.head(&self.key(&entry)).await {
                Ok(_) => self.entries.push(entry),
                Err(ObjectError::NotFound(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Claims the prefix for a volume that is restored or loaded. Returns whether another cluster may still need the
    /// objects: that is so unless this cluster has left them itself.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn succeed(&mut self) -> Result<bool, ClientError> {
        self.list().await?;
        let cluster = self.own.cluster.clone();
        let is_own_legacy = |entry: &Entry| entry.kind == Kind::Left && entry.party.cluster == cluster;
        let inherits = !self.entries.first().is_some_and(is_own_legacy);
        self.put_next(Kind::Claimed).await?;
        self.remove(is_own_legacy).await?;
        Ok(inherits)
    }

    /// Withdraws this party's claims and disputes, and the disputes against it. The previous owner owns again.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn hand_back(&self) -> Result<(), ClientError> {
        let own = self.entries.iter().filter(|entry| entry.party == self.own && entry.is_claim());
        let generations: Vec<u32> = own.map(|entry| entry.generation).collect();
        self.remove(|entry| !entry.is_claim() && generations.contains(&entry.generation)).await?;
        self.remove(|entry| entry.party == self.own).await
    }

    /// Says that the owner has forgotten the volume. No earlier owner comes back by that.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn leave(&mut self, _: &Permit) -> Result<(), ClientError> {
        let generation = self.put_next(Kind::Left).await?;
        self.remove(|entry| entry.generation < generation).await
    }

    /// Removes all claims and reservations, after the objects.
    ///
    /// # Errors
    /// The store does not answer.
    pub async fn clear(&self, _: &Permit) -> Result<(), ClientError> {
        reservations::remove_all(&self.store).await?;
        self.remove(|_| true).await
    }
}

/// Proof that the bucket has named this cluster as its owner a moment ago. Only a `Guard` makes one.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Permit {
    /// Objects of earlier sessions, and backups of other clusters, are inherited and must stay. None: nothing is.
    pub first_own_session: Option<u64>,
}

/// A permit, or why the owner is in doubt.
pub type Standing = Result<Permit, String>;

pub struct Guard {
    meta: Arc<MetaClient>,
    volume: String,
    uuid: Bytes,
    /// Has the volume's prefix.
    store: Store,
    /// The last answer of `permit`, and when its check began.
    last: Mutex<Option<(Instant, Result<Permit, ClientError>)>>,
}

impl Guard {
    pub fn new(meta: Arc<MetaClient>, settings: &pb::VolumeSettings, store: Store) -> Guard {
        Guard { meta, volume: settings.name.clone(), uuid: settings.uuid.clone(), store, last: Mutex::default() }
    }

    /// The same with a store of its own.
    ///
    /// # Errors
    /// The settings of the store are wrong.
    pub fn open(meta: &Arc<MetaClient>, settings: &pb::VolumeSettings) -> Result<Guard, ClientError> {
        let storage = settings.storage.clone().unwrap_or_default();
        let rotation = super::rotation(meta, &settings.name);
        let store = object::open_rotating(&storage, &volume_prefix(settings), Arc::default(), Some(&rotation))?;
        Ok(Guard::new(meta.clone(), settings, store))
    }

    /// Puts the guard before the deletions of a mount.
    pub(super) fn protect(self, data: &Data) {
        let guard = Arc::new(self);
        let pins = Arc::new(Pins::default());
        data.guard_deletions(Box::new(move || {
            let guard = guard.clone();
            let pins = pins.clone();
            Box::pin(async move {
                let Ok(status) = guard.status().await else { return false };
                guard.permit().await.is_ok() && !pins.are_at_risk(&status).await
            })
        }));
    }

    /// As `check`, but at most once in ten seconds, and doubt is an error.
    ///
    /// # Errors
    /// Nothing may be deleted now.
    pub async fn permit(&self) -> Result<Permit, ClientError> {
        let mut last = self.last.lock().await;
        if let Some((began, answer)) = &*last
            && began.elapsed() < PERMIT_MAX
        {
            return answer.clone();
        }
        let began = Instant::now();
        let refusal = |doubt| ClientError::Failed(format!("nothing is deleted, because {doubt}"));
        let answer = self.check().await.and_then(|standing| standing.map_err(refusal));
        if let Err(error) = &answer {
            tracing::warn!(volume = self.volume, %error, "deletions are suspended");
        }
        *last = Some((began, answer.clone()));
        answer
    }

    /// Reads the claims. Claims a free prefix, disputes another cluster's claim, and tells the cluster the result.
    ///
    /// # Errors
    /// The cluster or the store does not answer. That proves nothing, so nothing is recorded.
    pub async fn check(&self) -> Result<Standing, ClientError> {
        let (status, mut claims) = self.read().await?;
        self.decide(&status, &mut claims).await
    }

    /// Makes this cluster the owner, whoever has claimed the prefix.
    ///
    /// # Errors
    /// As `check`.
    pub async fn take(&self) -> Result<Standing, ClientError> {
        let (mut status, mut claims) = self.read().await?;
        // Beside the old record, the new claim would look like that of a copy.
        if let Some(custody) = &mut status.custody {
            custody.claim = None;
        }
        let generation = claims.put_next(Kind::Taken).await?;
        claims.remove(|entry| entry.generation < generation).await?;
        self.decide(&status, &mut claims).await
    }

    /// Records in the bucket that a copy of this cluster has used it, so that both stop deleting.
    ///
    /// # Errors
    /// As `check`.
    pub async fn dispute_copy(&self) -> Result<(), ClientError> {
        if self.is_given_up().await? {
            return Ok(());
        }
        let (_, claims) = self.read().await?;
        let generation = claims.entries.first().map_or(1, |last| last.generation);
        let entry = Entry { generation, kind: Kind::Disputed, party: claims.copy() };
        self.store.put(&claims.key(&entry), Bytes::from_static(TEXT)).await?;
        self.check().await.map(drop)
    }

    /// As `check`. Returns whether the operator has decided for another cluster.
    ///
    /// # Errors
    /// As `check`.
    pub async fn is_given_up(&self) -> Result<bool, ClientError> {
        let (status, mut claims) = self.read().await?;
        let Err(doubt) = self.decide(&status, &mut claims).await? else { return Ok(false) };
        let last = claims.entries.iter().find(|entry| entry.is_claim());
        Ok(doubt == COPY_HAS_TAKEN || last.is_some_and(|last| last.kind == Kind::Taken && last.party != claims.own))
    }

    /// Whether the operator has decided for this cluster.
    ///
    /// # Errors
    /// As `check`.
    #[doc(hidden)]
    pub async fn is_taken(&self) -> Result<bool, ClientError> {
        let (_, claims) = self.read().await?;
        Ok(claims.entries.first().is_some_and(|last| last.kind == Kind::Taken && last.party == claims.own))
    }

    /// A permit for the objects that a new owner has written itself, although earlier owners dispute its claim. They
    /// cannot know those objects. None: a later owner or a copy may know them.
    ///
    /// # Errors
    /// As `check`.
    pub async fn permit_for_own_writes(&self) -> Result<Option<Permit>, ClientError> {
        let (status, claims) = self.read().await?;
        let custody = status.custody.unwrap_or_default();
        let has_last_claim = matches!(claims::judge(&claims.entries, &claims.own, None), Verdict::Disputed(_));
        let has_copy = claims.entries.iter().any(|entry| entry.party == claims.copy());
        let is_new_owner = has_last_claim && !has_copy && custody.inherits_until != 0;
        Ok(is_new_owner.then_some(Permit { first_own_session: Some(custody.first_session) }))
    }

    async fn status(&self) -> Result<pb::VolumeStatusReply, ClientError> {
        let ask = pb::VolumeQuery { name: self.volume.clone(), without_sessions: true };
        Ok(self.meta.query_unbound(ask).await?.reply)
    }

    async fn read(&self) -> Result<(pb::VolumeStatusReply, Claims), ClientError> {
        let status = self.status().await?;
        let Some(settings) = status.settings.as_ref().filter(|settings| settings.uuid == self.uuid) else {
            return Err(ClientError::Failed(format!("another volume has the name \"{}\" now", self.volume)));
        };
        let claims = Claims::read(self.store.clone(), &self.meta, settings).await?;
        Ok((status, claims))
    }

    async fn decide(&self, status: &pb::VolumeStatusReply, claims: &mut Claims) -> Result<Standing, ClientError> {
        let settings = status.settings.clone().unwrap_or_default();
        let custody = status.custody.clone().unwrap_or_default();
        let url = settings.storage.as_ref().map_or("", |storage| &storage.url);
        let place = format!("{url} {}{}", volume_prefix(&settings), claims.directory);
        let recorded = custody.claim.as_ref().filter(|claim| claim.place == place);
        let (claim, doubt) = match settle(claims, recorded).await? {
            Ok(None) => (None, String::new()),
            Ok(Some(generation)) => {
                let cluster = claims.own.cluster.clone();
                (Some(pb::OwnerClaim { cluster, generation: generation.into(), place }), String::new())
            }
            Err(doubt) => (None, doubt),
        };
        let is_news = doubt != custody.doubt || (claim.is_some() && claim != custody.claim);
        if is_news && status.custody.is_some() {
            let op = pb::NoteCustodyOp { volume: settings.id, claim, doubt: Some(doubt.clone()), ..Default::default() };
            match self.meta.mutate_unbound(op).await {
                // Only administrators may. The bucket has the dispute, and the next backup records it.
                Ok(_) | Err(ClientError::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        let first_own_session = (custody.inherits_until != 0).then_some(custody.first_session);
        Ok(if doubt.is_empty() { Ok(Permit { first_own_session }) } else { Err(doubt) })
    }
}

/// Whether the store has refused a write for lack of space.
pub fn is_full(error: &ClientError) -> bool {
    error.store_cause() == Some(Cause::Full)
}

/// Writes what the verdict calls for. Returns the generation in which the party owns the prefix, or why it does not.
/// None: the prefix is free, but the bucket is too full for a claim. Only deletions can end that, so they are allowed.
async fn settle(
    claims: &mut Claims,
    recorded: Option<&pb::OwnerClaim>,
) -> Result<Result<Option<u32>, String>, ClientError> {
    if let Some(generation) = recorded.and_then(|claim| u32::try_from(claim.generation).ok())
        && claims.entries.iter().all(|entry| entry.generation < generation)
    {
        claims.look_for(generation).await?;
    }
    if claims::judge(&claims.entries, &claims.own, recorded) == Verdict::Free {
        match claims.put_next(Kind::Claimed).await {
            Err(error) if is_full(&error) => return Ok(Ok(None)),
            claimed => claimed?,
        };
    }
    let is_unrecorded = |entry: &Entry| recorded.is_some_and(|claim| claim.generation < entry.generation.into());
    let is_taken_by_copy =
        |entry: &Entry| entry.kind == Kind::Taken && entry.party == claims.own && is_unrecorded(entry);
    if claims.entries.iter().any(is_taken_by_copy) {
        return Ok(Err(COPY_HAS_TAKEN.to_owned()));
    }
    let doubt = match claims::judge(&claims.entries, &claims.own, recorded) {
        Verdict::Disputed(_) if claims.entries.iter().any(|entry| entry.party == claims.copy()) => {
            COPY_IS_ALIVE.to_owned()
        }
        Verdict::Owner(generation) => return Ok(Ok(Some(generation))),
        Verdict::Free | Verdict::Missing => {
            "the bucket has lost the object that names its owner: if no other cluster uses the volume, run `holdfast \
             owner --take`"
                .to_owned()
        }
        Verdict::Disputed(rival) => format!("another cluster ({}) still uses these objects: {REMEDY}", rival.cluster),
        Verdict::Superseded(last) => {
            if last.kind == Kind::Claimed {
                claims.put(last.generation, Kind::Disputed).await?;
            }
            format!("another cluster ({}) has taken over these objects: {REMEDY}", last.party.cluster)
        }
    };
    Ok(Err(doubt))
}

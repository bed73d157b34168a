//! Creates, changes and lists the tokens of a volume. A secret is drawn here, and only its hash leaves this process.

use crate::Operator;
use crate::volume::tree::Tree;
use holdfast_blocks::codec::formats::DATA_KEY;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::token;
use holdfast_daemon::process::random;
use holdfast_meta::token::Token;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::limits::{TOKEN_INODES_DEFAULT, TOKENS_MAX};
use holdfast_proto::{FsErrno, ROOT_INO, pb};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::time::Duration;

/// How long `create` waits for the store. The proxy tries it again anyway.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(5);

/// What a token that writes may store. None: as much as the directory's quota allows, or the default.
#[derive(Clone, Copy)]
pub struct Limits {
    pub capacity_bytes: Option<u64>,
    pub inodes_max: Option<u64>,
}

pub struct Request {
    pub dir: u64,
    pub lifetime_s: u32,
    /// None: the token only reads.
    pub writes: Option<Limits>,
    pub label: String,
    pub metadata_bytes_max: u64,
    /// None: the owner of the directory.
    pub user: Option<(u32, u32)>,
    /// Empty: those that serve the volume now.
    pub proxies: Vec<String>,
}

fn failed<T>(why: impl Into<String>) -> Result<T, ClientError> {
    Err(ClientError::Failed(why.into()))
}

fn explain(error: ClientError) -> ClientError {
    ClientError::Failed(match error {
        ClientError::Refused(FsErrno::Access | FsErrno::ROFs) => {
            "tokens need a client that may write to the whole volume".to_owned()
        }
        ClientError::Refused(FsErrno::NoSpc) => {
            format!(
                "the disks of the nodes are full, or the volume has {TOKENS_MAX} tokens; each counts until a day after its end"
            )
        }
        ClientError::Refused(FsErrno::OpNotSupp) => "tokens cannot open an encrypted volume".to_owned(),
        other => return other,
    })
}

/// Comes first, so that no quota is changed in vain.
fn check_access(tree: &Tree) -> Result<(), ClientError> {
    let session = &tree.volume.layers().session;
    if session.root != ROOT_INO || session.read_only { Err(explain(FsErrno::Access.into())) } else { Ok(()) }
}

/// A token could otherwise replace an object that a file shows.
async fn check_store(tree: &Tree) -> Result<(), ClientError> {
    let trial = tree.volume.layers().stores.blocks.bucket.keeps_conditions(tree.meta.session());
    if matches!(tokio::time::timeout(TRIAL_TIMEOUT, trial).await, Ok(Ok(false))) {
        return failed("the object store has no conditional PUT, so its tokens can only read: leave out --capacity");
    }
    Ok(())
}

/// The smaller of two limits. 0 is none.
fn within(wanted: u64, limit: u64) -> u64 {
    if limit == 0 { wanted } else { wanted.min(limit) }
}

/// Gives the directory a quota unless it has one, and never a larger one than that in which it counts now. Returns the
/// capacity of the token, and whether the quota was there before.
async fn settle_quota(
    tree: &Tree,
    dir: &pb::Attr,
    wanted: Limits,
    operator: &dyn Operator,
) -> Result<(u64, bool), ClientError> {
    if dir.ino == ROOT_INO {
        return failed("the root of a volume has no quota, so a token cannot write there: name a directory below it");
    }
    let old = if dir.quota == 0 { None } else { tree.quota(dir.quota).await?.limits }.unwrap_or_default();
    let Some(asked) = wanted.capacity_bytes.or(Some(old.capacity_bytes).filter(|bytes| *bytes > 0)) else {
        return failed("no quota limits the size of this directory: give the token a --capacity");
    };
    let capacity_bytes = within(asked, old.capacity_bytes);
    if capacity_bytes < asked {
        operator.remark(&format!("the quota of the directory limits the token to {capacity_bytes} bytes"));
    }
    let is_shared = dir.quota == dir.ino;
    if is_shared && wanted.inodes_max.is_some_and(|inodes| within(inodes, old.inodes_max) != old.inodes_max) {
        return failed("the directory has a quota, which a token does not change: use `holdfast quota set --inodes`");
    }
    if !is_shared {
        let inodes_max = within(wanted.inodes_max.unwrap_or(TOKEN_INODES_DEFAULT), old.inodes_max);
        tree.set_quota(dir.ino, Some(pb::QuotaLimits { capacity_bytes, inodes_max }), |_| {}).await?;
    }
    Ok((capacity_bytes, is_shared))
}

async fn proxies_of(tree: &Tree) -> Result<Vec<String>, ClientError> {
    let name = &tree.settings.name;
    let proxies = token::proxies(&tree.meta.volume(name).await?);
    if proxies.is_empty() {
        return failed(format!(
            "no proxy serves volume {name}: add one with `holdfast invite --proxy` or `init --proxy`, or name its \
             address with --proxy"
        ));
    }
    Ok(proxies)
}

/// # Errors
/// The volume cannot have such a token, or the cluster does not answer.
pub async fn create(tree: &Tree, request: Request, operator: &dyn Operator) -> Result<(Token, pb::Token), ClientError> {
    let Request { dir, lifetime_s, writes, label, metadata_bytes_max, user, proxies } = request;
    check_access(tree)?;
    let Some(tls) = tree.meta.tls() else { return failed("tokens need TLS, which `holdfast init` sets up") };
    if tree.settings.storage.as_ref().is_some_and(|storage| storage.options.contains_key(DATA_KEY)) {
        return Err(explain(FsErrno::OpNotSupp.into()));
    }
    let attr = tree.meta.query(&own_creds(), pb::GetattrQuery { ino: dir }).await?.reply.attr.unwrap_or_default();
    let (uid, gid) = user.unwrap_or((attr.uid, attr.gid));
    // Only certificates, because the file of the authority may have more.
    let authorities = CertificateDer::pem_slice_iter(&tls.ca_pem).flatten().map(|der| der.to_vec().into()).collect();
    let file = pb::TokenFile {
        secret: random::bytes::<{ token::SECRET_BYTES }>().to_vec().into(),
        volume: tree.settings.name.clone(),
        proxies: if proxies.is_empty() { proxies_of(tree).await? } else { proxies },
        authorities,
        uid,
        gid,
    };
    let token = Token::new(file).map_err(|damage| ClientError::Usage(format!("cannot make a token: {damage}")))?;
    let (capacity_bytes, shares_quota) = match writes {
        Some(limits) => {
            check_store(tree).await?;
            settle_quota(tree, &attr, limits, operator).await?
        }
        None => (0, attr.quota == dir),
    };
    let id = token.id();
    let op = pb::CreateTokenOp {
        id,
        root: dir,
        uid,
        gid,
        capacity_bytes,
        metadata_bytes_max,
        lifetime_s,
        label,
        shares_quota,
    };
    Ok((token, tree.meta.mutate(&own_creds(), op).await.map_err(explain)?.reply))
}

/// The record of a token, also after its end.
///
/// # Errors
/// The token is unknown, or the cluster refuses or does not answer.
pub async fn find(tree: &Tree, id: &str) -> Result<pb::Token, ClientError> {
    check_access(tree)?;
    match tree.meta.query(&own_creds(), pb::ProxyQuery { token: id.to_owned(), ..Default::default() }).await {
        Err(ClientError::Refused(FsErrno::NoEnt)) => {
            failed(format!("volume {} has no token {id}: see `holdfast token list`", tree.settings.name))
        }
        found => Ok(found.map_err(explain)?.reply.token.unwrap_or_default()),
    }
}

/// The limits that the directory's quota gets. None: it stays, because it is older than the token.
async fn new_quota(tree: &Tree, token: &pb::Token, wanted: Limits) -> Result<Option<pb::QuotaLimits>, ClientError> {
    if wanted.capacity_bytes.or(wanted.inodes_max).is_none() || token.end() != pb::TokenEnd::None {
        return Ok(None);
    }
    if token.capacity_bytes == 0 {
        return failed(format!("token {} only reads, so it has no capacity: create a new one", token.id));
    }
    let old = tree.quota(token.root).await?.limits.unwrap_or_default();
    let capacity_bytes = wanted.capacity_bytes.unwrap_or(old.capacity_bytes);
    if !token.shares_quota {
        return Ok(Some(pb::QuotaLimits { capacity_bytes, inodes_max: wanted.inodes_max.unwrap_or(old.inodes_max) }));
    }
    if wanted.inodes_max.is_some() || within(capacity_bytes, old.capacity_bytes) < capacity_bytes {
        return failed("the quota of the directory is older than the token: first change it with `holdfast quota set`");
    }
    Ok(None)
}

/// New limits are also those of the directory's quota, if the token has brought that.
///
/// # Errors
/// The token is unknown or has ended, or the cluster does not answer.
pub async fn change(tree: &Tree, op: pb::ChangeTokenOp, inodes_max: Option<u64>) -> Result<pb::Token, ClientError> {
    let old = find(tree, &op.id).await?;
    let quota = new_quota(tree, &old, Limits { capacity_bytes: op.capacity_bytes, inodes_max }).await?;
    let token = match tree.meta.mutate(&own_creds(), op).await {
        Err(ClientError::Refused(FsErrno::Stale)) => {
            return failed(format!("token {} has ended: create a new one", old.id));
        }
        changed => changed.map_err(explain)?.reply,
    };
    if quota.is_some() {
        tree.set_quota(token.root, quota, |_| {}).await?;
    }
    Ok(token)
}

/// One page of the list. `after`: as in the last page.
///
/// # Errors
/// The cluster does not answer, or refuses.
pub async fn list(tree: &Tree, after: String) -> Result<pb::TokensReply, ClientError> {
    check_access(tree)?;
    Ok(tree.meta.query(&own_creds(), pb::TokensQuery { after }).await.map_err(explain)?.reply)
}

//! Creates, changes and lists the tokens of a volume. A secret is drawn here, and only its hash leaves this process.

use crate::volume::tree::Tree;
use holdfast_blocks::codec::formats::DATA_KEY;
use holdfast_common::error::ClientError;
use holdfast_daemon::{random, token};
use holdfast_meta::token::Token;
use holdfast_meta::{MetaApi, own_creds};
use holdfast_proto::features::Feature;
use holdfast_proto::limits::TOKENS_MAX;
use holdfast_proto::{FsErrno, ROOT_INO, pb};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

pub struct Request {
    pub dir: u64,
    pub lifetime_s: u32,
    /// 0: the token only reads.
    pub capacity_bytes: u64,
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
fn check_cluster(tree: &Tree) -> Result<(), ClientError> {
    if !Feature::Tokens.is_at(tree.meta.level()) {
        return failed("tokens need feature level 7: upgrade all nodes, and see `holdfast cluster status`");
    }
    let session = &tree.volume.layers().session;
    if session.root != ROOT_INO || session.read_only { Err(explain(FsErrno::Access.into())) } else { Ok(()) }
}

async fn set_capacity(tree: &Tree, dir: u64, capacity_bytes: u64) -> Result<(), ClientError> {
    if dir == ROOT_INO {
        return failed("the root of a volume has no quota, so a token cannot write there: name a directory below it");
    }
    let limits = pb::QuotaLimits { capacity_bytes, ..tree.quota(dir).await?.limits.unwrap_or_default() };
    tree.set_quota(dir, Some(limits), |_| {}).await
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
pub async fn create(tree: &Tree, request: Request) -> Result<Token, ClientError> {
    let Request { dir, lifetime_s, capacity_bytes, metadata_bytes_max, user, proxies } = request;
    check_cluster(tree)?;
    let Some(tls) = tree.meta.tls() else { return failed("tokens need TLS: see docs/operate/security.md") };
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
    if capacity_bytes > 0 {
        set_capacity(tree, dir, capacity_bytes).await?;
    }
    let op = pb::CreateTokenOp { id: token.id(), root: dir, uid, gid, capacity_bytes, metadata_bytes_max, lifetime_s };
    tree.meta.mutate(&own_creds(), op).await.map_err(explain)?;
    Ok(token)
}

/// A new capacity is also the new quota of the directory.
///
/// # Errors
/// The token is unknown or has ended, or the cluster does not answer.
pub async fn change(tree: &Tree, op: pb::ChangeTokenOp) -> Result<pb::Token, ClientError> {
    check_cluster(tree)?;
    let id = &op.id;
    let token = match tree.meta.mutate(&own_creds(), op.clone()).await {
        Err(ClientError::Refused(FsErrno::NoEnt)) => {
            return failed(format!("volume {} has no token {id}: see `holdfast token list`", tree.settings.name));
        }
        Err(ClientError::Refused(FsErrno::Stale)) => return failed(format!("token {id} has ended: create a new one")),
        Err(ClientError::Refused(FsErrno::Inval)) => {
            return failed(format!("token {id} only reads, so it has no capacity: create a new one"));
        }
        changed => changed.map_err(explain)?.reply,
    };
    if op.capacity_bytes.is_some() {
        set_capacity(tree, token.root, token.capacity_bytes).await?;
    }
    Ok(token)
}

/// One page of the list. `after`: as in the last page.
///
/// # Errors
/// The cluster does not answer, or refuses.
pub async fn list(tree: &Tree, after: String) -> Result<pb::TokensReply, ClientError> {
    check_cluster(tree)?;
    Ok(tree.meta.query(&own_creds(), pb::TokensQuery { after }).await.map_err(explain)?.reply)
}

//! `holdfast token`: creates, lists, extends and revokes tokens. Only `create` prints a secret.

use crate::cli::flags::{proxy, split};
use crate::cli::names;
use crate::cli::output::Output;
use crate::cli::owner::{self, Owner};
use crate::cli::terminal::{Terminal, print_secret};
use crate::cli::tls::TlsFlags;
use crate::cli::{ClusterFlags, block_on, directory, print_line, size};
use holdfast_admin::Operator;
use holdfast_admin::token_removal::{self, Removed};
use holdfast_admin::tokens::{self, Limits, Request};
use holdfast_admin::tree::Tree;
use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_daemon::credentials::token::is_id;
use holdfast_daemon::text::counted::files_and_directories;
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_daemon::text::units;
use holdfast_fuse::table;
use holdfast_meta::config::MetaConfig;
use holdfast_meta::token::Token;
use holdfast_proto::date::rfc3339;
use holdfast_proto::limits::{TOKEN_LABEL_BYTES_MAX, TOKEN_METADATA_BYTES_DEFAULT};
use holdfast_proto::pb::{self, TokenEnd};
use holdfast_proto::token_rates::{self, Limit};
use holdfast_vfs::Device;
use serde_json::json;
use std::collections::HashMap;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::ExitCode;

const EXAMPLES: &str = "\
A token is a secret that opens one directory through a proxy (`holdfast invite --proxy`), until it expires. Its holder
gets no key of the cluster or of the bucket. Without --capacity or --write it only reads.

Examples:
  holdfast token create /mnt/data/jobs/17 --for 2h --capacity 10GiB >token
  holdfast mount --token-file token /work -d        # on the other machine
  holdfast token extend token --for 1h
  holdfast token list data
  holdfast token revoke data 5f0c8e1d2b7a49c3a1e6d4f08b92c7aa
  holdfast token revoke token --remove              # with its directory and quota

Exit codes: 0 done, 1 failed, 2 wrong usage.";

/// A proxy repeats its report twice a minute, while the token tries to upload.
const UPLOAD_REFUSAL_SHOWN_S: i64 = 300;

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, clap::Subcommand)]
enum What {
    /// Print a new token for a directory
    #[command(override_usage = "holdfast token create [OPTIONS] --for <TIME> [META] <DIR>")]
    Create(Create),
    /// Show the tokens of a volume, one a line, also those that have ended in the last day
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        cluster: ClusterFlags,
        /// Print a JSON object for each
        #[arg(long)]
        json: bool,
    },
    /// Change when a token expires, or its limits
    #[command(override_usage = "holdfast token extend [OPTIONS] [META] <FILE|ID>")]
    Extend(Extend),
    /// End a token within ten seconds. Data that its holder has not saved is lost
    #[command(override_usage = "holdfast token revoke [OPTIONS] [META] <FILE|ID>")]
    Revoke {
        #[command(flatten)]
        which: Which,
        /// Also remove its directory, with all files and the quota. It stays if the token could not write there, or if
        /// another live token reaches files in it
        #[arg(long)]
        remove: bool,
    },
}

#[derive(Debug, clap::Args)]
struct Create {
    /// A directory on a mount; or META, and a directory from the root of that volume
    #[arg(value_name = "META> <DIR", num_args = 1..=2, required = true)]
    words: Vec<String>,
    /// Time until the token expires, e.g. 2h
    #[arg(long = "for", value_name = "TIME", value_parser = lifetime)]
    lifetime_s: u32,
    /// Allow writes up to this size. It becomes the directory's quota, unless that has one
    #[arg(long, value_name = "SIZE", value_parser = limit, group = "writes")]
    capacity: Option<u64>,
    /// Allow writes within the quota that the directory has
    #[arg(long, group = "writes")]
    write: bool,
    /// Most files and directories in the new quota [default: 500000]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..), requires = "writes")]
    inodes: Option<u64>,
    /// Most metadata of the files that it makes; a file takes about 250 bytes [default: 256MiB]
    #[arg(long, value_name = "SIZE", value_parser = limit)]
    metadata: Option<u64>,
    /// A text that `token list` shows, such as the name of the job
    #[arg(long, value_name = "TEXT", value_parser = label)]
    label: Option<String>,
    /// Print a JSON object, with the secret under "token"
    #[arg(long)]
    json: bool,
    /// As whom the holder acts [default: the owner of the directory]
    #[arg(long, value_name = "USER[:GROUP]", value_parser = owner::parse)]
    user: Option<Owner>,
    /// Where the holder reaches a proxy; may be repeated [default: the proxies that serve the volume now]
    #[arg(long, value_name = "HOST[:PORT]", value_parser = proxy::address)]
    proxy: Vec<String>,
    #[command(flatten)]
    tls: TlsFlags,
}

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("change").required(true).multiple(true)))]
struct Extend {
    #[command(flatten)]
    which: Which,
    /// Time from now until the token expires
    #[arg(long = "for", value_name = "TIME", value_parser = lifetime, group = "change")]
    lifetime_s: Option<u32>,
    /// New capacity of a token that writes, and of the quota that it has brought
    #[arg(long, value_name = "SIZE", value_parser = limit, group = "change")]
    capacity: Option<u64>,
    /// New limit of files and directories in that quota
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..), group = "change")]
    inodes: Option<u64>,
    /// New limit of the metadata of its files
    #[arg(long, value_name = "SIZE", value_parser = limit, group = "change")]
    metadata: Option<u64>,
}

#[derive(Debug, clap::Args)]
struct Which {
    /// META [default: the token's volume, or $HOLDFAST_META], and the token's file or its id
    #[arg(value_name = "META> <FILE|ID", num_args = 1..=2, required = true)]
    words: Vec<String>,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    tls: TlsFlags,
}

fn lifetime(text: &str) -> Result<u32, String> {
    let seconds = u32::try_from(units::lifetime_seconds(text)?).ok().filter(|seconds| *seconds > 0);
    seconds.ok_or_else(|| "write a time between a second and a century".to_owned())
}

fn limit(text: &str) -> Result<u64, String> {
    Some(size::parse_capacity(text)?).filter(|bytes| *bytes > 0).ok_or_else(|| "a token always has a limit".to_owned())
}

fn label(text: &str) -> Result<String, String> {
    let fits = text.len() <= TOKEN_LABEL_BYTES_MAX;
    if fits { Ok(text.to_owned()) } else { Err(format!("a label has at most {TOKEN_LABEL_BYTES_MAX} bytes")) }
}

/// # Errors
/// One line that names what to do.
pub fn run(args: Args) -> Result<ExitCode, ClientError> {
    match args.what {
        What::Create(args) => create(args)?,
        What::List { cluster, json } => with_tree(&cluster, async |tree, config| list(tree, config, json).await)?,
        What::Extend(Extend { which, lifetime_s, capacity, inodes, metadata }) => {
            let (capacity_bytes, metadata_bytes_max) = (capacity, metadata);
            let op = pb::ChangeTokenOp { lifetime_s, capacity_bytes, metadata_bytes_max, ..Default::default() };
            change(which, async |tree, id| {
                let token = tokens::change(tree, pb::ChangeTokenOp { id, ..op }, inodes).await?;
                Ok((token, None))
            })?;
        }
        What::Revoke { which, remove } => change(which, async |tree, id| {
            let token = revoke(tree, id).await?;
            let removed = if remove { token_removal::remove_directory(tree, &token).await? } else { None };
            Ok((token, removed))
        })?,
    }
    Ok(ExitCode::SUCCESS)
}

fn with_tree<T>(
    cluster: &ClusterFlags,
    work: impl AsyncFnOnce(&Tree, MetaConfig) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let (url, config) = cluster.load()?;
    block_on(async {
        let tree = Tree::open(config.clone(), url.volume()?, "token").await?;
        let result = work(&tree, config).await;
        tree.close().await;
        result
    })
}

/// The META and the inode of a directory on a mount.
fn on_mount(path: &Path) -> Result<(String, u64), ClientError> {
    let metadata = path.metadata().context(path.printable())?;
    let device = Device::of_number(metadata.dev());
    let mount = table::read()?.into_iter().rfind(|mount| mount.device == device && mount.is_holdfast());
    let Some(mount) = mount.filter(|_| metadata.is_dir()) else {
        return Err(ClientError::Usage(format!(
            "{} is no directory on a mount of Holdfast: name one, or a volume and a path from its root",
            path.printable()
        )));
    };
    Ok((mount.source, directory::inode(path)?))
}

fn create(args: Create) -> Result<(), ClientError> {
    let (meta, word) = split(&args.words);
    let (cluster, path, ino) = if meta.is_some() {
        let (cluster, path) = directory::resolve(ClusterFlags { meta, tls: args.tls }, word)?;
        (cluster, path, None)
    } else {
        let (meta, ino) = on_mount(word.as_ref())?;
        (ClusterFlags { meta: Some(meta), tls: args.tls }, word.to_owned(), Some(ino))
    };
    with_tree(&cluster, async |tree, _| {
        let dir = match ino {
            Some(ino) => ino,
            None => tree.find(&path).await.context(path.printable())?,
        };
        let request = Request {
            dir,
            lifetime_s: args.lifetime_s,
            writes: (args.write || args.capacity.is_some())
                .then_some(Limits { capacity_bytes: args.capacity, inodes_max: args.inodes }),
            label: args.label.unwrap_or_default(),
            metadata_bytes_max: args.metadata.unwrap_or(TOKEN_METADATA_BYTES_DEFAULT),
            user: args.user.map(|Owner { uid, gid }| (uid, gid)),
            proxies: args.proxy,
        };
        let (token, record) = tokens::create(tree, request, &Terminal).await?;
        let mut text = token.to_text();
        if args.json {
            let mut object = as_json(&record, None);
            object["token"] = text.into();
            object["changed"] = true.into();
            text = object.to_string();
        }
        if let Err(error) = print_secret(&text) {
            revoke(tree, token.id()).await?;
            return Err(Failed::new("cannot write the token, so it is revoked", error).into());
        }
        if record.capacity_bytes > 0 && record.uid == 0 {
            Terminal.remark(
                "warning: this token acts as root, so it can make set-user-ID programs and devices in its directory: \
                 give the directory to another user",
            );
        }
        Ok(())
    })
}

async fn revoke(tree: &Tree, id: String) -> Result<pb::Token, ClientError> {
    tokens::change(tree, pb::ChangeTokenOp { id, revokes: true, ..Default::default() }, None).await
}

/// What `extend` and `revoke` change.
#[derive(PartialEq)]
struct Terms {
    end: TokenEnd,
    expires: i64,
    capacity_bytes: u64,
    metadata_bytes_max: u64,
    quota: Option<pb::QuotaLimits>,
}

async fn terms(tree: &Tree, token: &pb::Token) -> Terms {
    // The directory may be gone.
    let quota = tree.quota(token.root).await.ok().and_then(|quota| quota.limits);
    let pb::Token { expires, capacity_bytes, metadata_bytes_max, .. } = *token;
    Terms { end: token.end(), expires, capacity_bytes, metadata_bytes_max, quota }
}

/// `work` gets the id of the token. It returns the token, and the directory that it has removed.
fn change(
    which: Which,
    work: impl AsyncFnOnce(&Tree, String) -> Result<(pb::Token, Option<Removed>), ClientError>,
) -> Result<(), ClientError> {
    let (meta, word) = split(&which.words);
    let (meta, id) = match is_id(word) {
        true => (meta, word.to_owned()),
        false => Token::read(word.as_ref()).map(|token| (meta.or(Some(token.file().volume.clone())), token.id()))?,
    };
    let cluster = ClusterFlags { meta, tls: which.tls };
    with_tree(&cluster, async |tree, _| {
        let before = terms(tree, &tokens::find(tree, &id).await?).await;
        let (token, removed) = work(tree, id).await?;
        let has_changed = removed.is_some() || terms(tree, &token).await != before;
        let mut object = as_json(&token, None);
        let mut text = in_words(&token);
        if let Some(Removed { path, count }) = removed {
            let mut fields = serde_json::Map::from_iter([("entries".to_owned(), count.into())]);
            names::set(&mut fields, "path", path.as_os_str().as_bytes());
            object["removed"] = fields.into();
            text += &format!("\nremoved {}: {}", path.printable(), files_and_directories(count));
        }
        Output { json: which.json }.change(has_changed, object, &text);
        Ok(())
    })
}

fn state(token: &pb::Token) -> &'static str {
    match token.end() {
        TokenEnd::None => "live",
        TokenEnd::Expired => "expired",
        TokenEnd::Revoked => "revoked",
        TokenEnd::Exhausted => "exhausted",
        TokenEnd::Removed => "removed",
    }
}

/// The limit at which a live token is: its name, and what to do.
fn reached_limit(token: &pb::Token) -> Option<(&'static str, &'static str)> {
    let is_upload_refused = holdfast_admin::time::now() - token.upload_refused < UPLOAD_REFUSAL_SHOWN_S;
    match token_rates::reached_limit(token) {
        _ if token.end() != TokenEnd::None => None,
        _ if is_upload_refused => Some(("uploads", "at its limit of uploads in an hour: raise --capacity")),
        Some(Limit::Metadata) => Some(("metadata", "at its limit of metadata: raise --metadata")),
        Some(Limit::Changes) => Some(("changes", "at its limit of changes in an hour: raise --capacity or --metadata")),
        None => None,
    }
}

fn in_words(token: &pb::Token) -> String {
    let until = match token.end() {
        TokenEnd::None => "until",
        TokenEnd::Removed => "before",
        _ => "at",
    };
    let rights = match token.capacity_bytes {
        0 => "reads".to_owned(),
        bytes => format!("writes {}", size::show(bytes)),
    };
    format!(
        "{}  {} {until} {}  {rights} as {}:{}",
        token.id,
        state(token),
        rfc3339(token.expires),
        token.uid,
        token.gid
    )
}

/// Prints page by page, because a volume may have a million.
async fn list(tree: &Tree, config: MetaConfig, json: bool) -> Result<(), ClientError> {
    let upkeep = holdfast_admin::upkeep(config, tree.settings.id);
    let mut after = Some(String::new());
    while let Some(reached) = after {
        let page = tokens::list(tree, reached).await?;
        let dirs: Vec<u64> = page.tokens.iter().map(|token| token.root).collect();
        // Only administrators may ask for paths.
        let paths = if dirs.is_empty() { Vec::new() } else { upkeep.paths(&dirs).await.unwrap_or_default() };
        let paths: HashMap<_, _> = paths.into_iter().map(|found| (found.ino, found.path)).collect();
        for token in &page.tokens {
            let path = paths.get(&token.root);
            if json {
                print_line(&as_json(token, path.map(|path| String::from_utf8_lossy(path).into_owned())).to_string());
            } else {
                let path = path.map_or_else(|| format!("#{}", token.root), |path| path.printable().to_string());
                let label = (!token.label.is_empty()).then(|| format!("{:?}", token.label));
                let limit = reached_limit(token).map(|(_, advice)| format!("({advice})"));
                let columns: Vec<_> = [in_words(token), path].into_iter().chain(label).chain(limit).collect();
                print_line(&columns.join("  "));
            }
        }
        after = Some(page.reached).filter(|reached| !reached.is_empty());
    }
    Ok(())
}

fn as_json(token: &pb::Token, path: Option<String>) -> serde_json::Value {
    json!({
        "id": token.id, "state": state(token), "path": path, "ino": token.root, "uid": token.uid, "gid": token.gid,
        "created": rfc3339(token.created), "expires": rfc3339(token.expires), "capacity_bytes": token.capacity_bytes,
        "metadata_bytes": token.metadata_bytes, "metadata_bytes_max": token.metadata_bytes_max,
        "label": token.label, "at_limit": reached_limit(token).map(|(name, _)| name),
    })
}

//! The settings of this node, checked once. Flags win over environment variables, and those over the file. All defaults
//! are here.

use crate::amount;
use crate::certificates::TlsPaths;
use crate::config_places::{Place, find_misplaced};
use crate::error::MetadError;
use crate::memory::{MEMORY_MIB_RANGE, Memory, default_mib};
use crate::raft::node::timing::Timing;
use crate::sealing::Sealing;
use clap::Parser;
use holdfast_daemon::files::text_file::{self, Mistake};
use holdfast_daemon::text::units;
use holdfast_proto::limits::SESSION_LEASE_MS;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

const ADMIN_LISTEN: &str = "127.0.0.1:9470";
const HEARTBEAT_MS: u64 = 75;
const ELECTION_MIN_MS: u64 = 150;
const ELECTION_MAX_MS: u64 = 250;
const RPC_THREADS_MAX: usize = 64;
const CHECKPOINT_LOG_MIB: u64 = 64;
const RESERVE_MIB: u64 = 256;
const UPGRADE_HOLD_S: u64 = 3600;
/// The lease must outlast a change of leader, and pauses of a busy machine.
const SESSION_LEASE_S: std::ops::RangeInclusive<u64> = 2..=3600;
const CHECKPOINT_LOG_MIB_MAX: u64 = 1 << 20;
const DISK_STALL_MAX_S: u64 = 20;
const DISK_STALL_MAX_S_RANGE: std::ops::RangeInclusive<u64> = 1..=86_400;

/// One node of a Holdfast metadata cluster.
#[derive(Parser, Debug, Default)]
#[command(name = "metad", version, about)]
pub struct Flags {
    /// Settings as TOML; flags and environment win over it
    #[arg(long, env = "HOLDFAST_METAD_CONFIG")]
    pub config: Option<PathBuf>,
    /// Id of this node, 1 and up. It must never change
    #[arg(long, env = "HOLDFAST_METAD_ID")]
    pub id: Option<u64>,
    /// Address to listen on, for clients and peers (default: this node's address among the peers)
    #[arg(long, env = "HOLDFAST_METAD_LISTEN")]
    pub listen: Option<String>,
    /// Address under which others reach this node (default: its address among the peers)
    #[arg(long, env = "HOLDFAST_METAD_ADVERTISE")]
    pub advertise: Option<String>,
    /// All members, this one included: 1=host:port,2=host:port,3=host:port
    #[arg(long, env = "HOLDFAST_METAD_PEERS")]
    pub peers: Option<String>,
    /// Directory of this node's data
    #[arg(long, env = "HOLDFAST_METAD_DATA_DIR")]
    pub data_dir: Option<PathBuf>,
    /// Address of /metrics, /ready and /health, or "off" (default: 127.0.0.1:9470)
    #[arg(long, env = "HOLDFAST_METAD_ADMIN_LISTEN")]
    pub admin_listen: Option<String>,
    /// human or json
    #[arg(long, env = "HOLDFAST_METAD_LOG_FORMAT")]
    pub log_format: Option<LogFormat>,
    /// Threads that serve clients (default: half the cores, 1 to 4)
    #[arg(long, env = "HOLDFAST_METAD_RPC_THREADS")]
    pub rpc_threads: Option<usize>,
    /// Memory of this node, in MiB. Its cache and its buffers are sized to stay within it (default: 2048, or 3/4 of
    /// the memory of its cgroup or machine if that is less)
    #[arg(long, env = "HOLDFAST_METAD_MEMORY_MIB", value_parser = units::mib)]
    pub memory_mib: Option<u64>,
    /// Least new log between two checkpoints, in MiB. The log on disk takes up to nine times this (default: 64, or 1/32
    /// of the memory if that is less)
    #[arg(long, env = "HOLDFAST_METAD_CHECKPOINT_LOG_MIB", value_parser = units::mib)]
    pub checkpoint_log_mib: Option<u64>,
    /// Free space to keep on the data directory's disk, in MiB. With less, only operations that free space are allowed
    /// (default: 256)
    #[arg(long, env = "HOLDFAST_METAD_RESERVE_MIB", value_parser = units::mib)]
    pub reserve_mib: Option<u64>,
    /// Seconds after which a silent client loses its session, with its locks and open files. The same on all nodes
    /// (default: 60)
    #[arg(long, env = "HOLDFAST_METAD_SESSION_LEASE_S", value_parser = units::whole_seconds)]
    pub session_lease_s: Option<u64>,
    /// Seconds for which all nodes must run a new version before its new rules and formats are used. Until then the
    /// version before can be installed again (default: 3600)
    #[arg(long, env = "HOLDFAST_METAD_UPGRADE_HOLD_S", value_parser = units::whole_seconds)]
    pub upgrade_hold_s: Option<u64>,
    /// Found a cluster of all peers. Does nothing if there is one already
    #[arg(long, env = "HOLDFAST_METAD_INIT")]
    pub init: bool,
    /// A cluster that this node founds enforces grants from the start. Needs TLS
    #[arg(long, env = "HOLDFAST_METAD_ENFORCE_GRANTS")]
    pub enforce_grants: bool,
    /// Without TLS, serve everybody: other machines, and all users of this one (default: only this user and root)
    #[arg(long, env = "HOLDFAST_METAD_INSECURE")]
    pub insecure: bool,
    /// If all nodes stop at the same log entry: refuse its operations with EIO and go on. Start all nodes once with the
    /// same number, then run `holdfast fsck` and `holdfast cluster verify`
    #[arg(long, env = "HOLDFAST_METAD_SKIP_ENTRY", value_name = "INDEX")]
    pub skip_entry: Option<u64>,
    /// After most nodes are lost for good: show what this stopped node has. With --yes, make it the only member of a
    /// new cluster
    #[arg(long)]
    pub recover: bool,
    /// Do what --recover has announced
    #[arg(long, requires = "recover")]
    pub yes: bool,
    /// File with the keys that encrypt the credentials of object stores. The same on all nodes (`holdfast cert
    /// sealing-key`)
    #[arg(long, env = "HOLDFAST_METAD_SECRETS_KEY")]
    pub secrets_key: Option<PathBuf>,
    /// Log each change of files, with its client and path
    #[arg(long, env = "HOLDFAST_METAD_AUDIT_FILES")]
    pub audit_files: bool,
    /// Do not sync data to the disk. For tests only, because it loses data
    #[arg(long, env = "HOLDFAST_METAD_NO_SYNC")]
    pub no_sync: bool,
    /// Write the man page and shell completions into a directory, for packages, and exit
    #[arg(long, hide = true)]
    pub manual: Option<PathBuf>,
    /// CA certificate that signed those of peers and clients, PEM
    #[arg(long, env = "HOLDFAST_METAD_TLS_CA")]
    pub tls_ca: Option<PathBuf>,
    /// Certificate of this node, PEM
    #[arg(long, env = "HOLDFAST_METAD_TLS_CERT")]
    pub tls_cert: Option<PathBuf>,
    /// Key of that certificate, PEM
    #[arg(long, env = "HOLDFAST_METAD_TLS_KEY")]
    pub tls_key: Option<PathBuf>,
    /// Seconds after which a node whose disk hangs or fails exits, provided that the other nodes work without it
    /// (default: 20)
    #[arg(long, env = "HOLDFAST_METAD_DISK_STALL_MAX_S", value_parser = units::whole_seconds)]
    pub disk_stall_max_s: Option<u64>,
    /// A cluster of one keeps its second node a learner until a third has joined
    #[arg(long)]
    pub grow_in_pairs: bool,
    /// Read the settings, the certificates and the keys, and exit. It is safe beside a running node
    #[arg(long)]
    pub check_config: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    #[default]
    Human,
    Json,
}

/// The configuration file. Every key is optional, and unknown keys are refused by name.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct ConfigFile {
    id: Option<u64>,
    listen: Option<String>,
    advertise: Option<String>,
    peers: Option<BTreeMap<String, String>>,
    data_dir: Option<PathBuf>,
    admin_listen: Option<String>,
    log_format: Option<LogFormat>,
    rpc_threads: Option<usize>,
    #[serde(default, deserialize_with = "amount::mib")]
    memory_mib: Option<u64>,
    #[serde(default, deserialize_with = "amount::mib")]
    checkpoint_log_mib: Option<u64>,
    #[serde(default, deserialize_with = "amount::mib")]
    reserve_mib: Option<u64>,
    #[serde(default, deserialize_with = "amount::seconds")]
    session_lease_s: Option<u64>,
    #[serde(default, deserialize_with = "amount::seconds")]
    upgrade_hold_s: Option<u64>,
    #[serde(default, deserialize_with = "amount::seconds")]
    disk_stall_max_s: Option<u64>,
    grow_in_pairs: Option<bool>,
    init: Option<bool>,
    enforce_grants: Option<bool>,
    insecure: Option<bool>,
    secrets_key: Option<PathBuf>,
    audit_files: Option<bool>,
    tls: Option<TlsFile>,
    raft: Option<RaftFile>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct TlsFile {
    ca: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct RaftFile {
    #[serde(default, deserialize_with = "amount::ms")]
    heartbeat_ms: Option<u64>,
    #[serde(default, deserialize_with = "amount::ms")]
    election_min_ms: Option<u64>,
    #[serde(default, deserialize_with = "amount::ms")]
    election_max_ms: Option<u64>,
}

#[derive(Clone, Debug)]
pub struct Config {
    pub id: u64,
    pub listen: String,
    pub advertise: String,
    pub peers: BTreeMap<u64, String>,
    pub data_dir: PathBuf,
    pub admin_listen: Option<String>,
    pub log_format: LogFormat,
    pub rpc_threads: usize,
    pub memory: Memory,
    pub checkpoint_log_bytes: u64,
    pub reserve_bytes: u64,
    pub session_lease: Duration,
    pub upgrade_hold: Duration,
    pub init: bool,
    pub enforce_grants: bool,
    pub skip_entry: Option<u64>,
    pub sync: bool,
    pub tls: Option<TlsPaths>,
    /// Serves everybody without TLS. Otherwise a node without TLS serves only its own user and root.
    pub insecure: bool,
    pub sealing: Arc<Sealing>,
    pub audit_files: bool,
    pub timing: Timing,
    pub disk_stall_max: Duration,
    pub grow_in_pairs: bool,
}

fn refuse<T>(why: impl Into<String>) -> Result<T, MetadError> {
    Err(MetadError::Config(why.into()))
}

fn read_file(path: &Path) -> Result<ConfigFile, MetadError> {
    let text = text_file::read(path)
        .map_err(|error| MetadError::Config(format!("read config file {}: {error}", path.display())))?;
    let places =
        [Place::of::<ConfigFile>(None), Place::of::<TlsFile>(Some("tls")), Place::of::<RaftFile>(Some("raft"))];
    if let Some(mistake) = find_misplaced(&text, &places) {
        return refuse(format!("config file {}, {mistake}", path.display()));
    }
    let file = toml::from_str(&text).map_err(|error| {
        let at =
            error.span().map(|span| format!(", line {}", text_file::line_at(&text, span.start))).unwrap_or_default();
        MetadError::Config(format!("config file {}{at}: {}", path.display(), error.message().replace('\n', " ")))
    })?;
    check_encoding(&text)
        .map_err(|mistake| MetadError::Config(format!("config file {}, {mistake}", path.display())))?;
    Ok(file)
}

/// A path that did not decode would name another directory. Of a table, the error names the first line.
fn check_encoding(text: &str) -> Result<(), Mistake> {
    let settings: BTreeMap<toml::Spanned<String>, toml::Value> = toml::from_str(text).unwrap_or_default();
    for (name, value) in &settings {
        text_file::check_value(text_file::line_at(text, name.span().start), &value.to_string())?;
    }
    Ok(())
}

/// An empty path would fail later, with an error that names no setting.
fn check_paths(data_dir: &Path, secrets_key: Option<&Path>, tls: Option<&TlsPaths>) -> Result<(), MetadError> {
    let of_tls =
        tls.into_iter().flat_map(|tls| [("tls.ca", &*tls.ca), ("tls.cert", &*tls.cert), ("tls.key", &*tls.key)]);
    let mut paths = of_tls.chain([("data-dir", data_dir)]).chain(secrets_key.map(|path| ("secrets-key", path)));
    match paths.find(|(_, path)| path.to_string_lossy().trim().is_empty()) {
        Some((name, _)) => refuse(format!("{name} is empty: write a path")),
        None => Ok(()),
    }
}

fn parse_peers(text: &str) -> Result<BTreeMap<u64, String>, MetadError> {
    let pairs = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let pairs = pairs.map(|part| match part.split_once('=') {
        Some((id, addr)) => Ok((id.to_owned(), addr.to_owned())),
        None => refuse(format!("--peers: \"{part}\" is not of the form ID=HOST:PORT")),
    });
    number_peers(pairs.collect::<Result<Vec<_>, _>>()?)
}

fn number_peers(pairs: impl IntoIterator<Item = (String, String)>) -> Result<BTreeMap<u64, String>, MetadError> {
    let mut peers = BTreeMap::new();
    for (id, addr) in pairs {
        let Some(number) = id.trim().parse().ok().filter(|id| *id > 0) else {
            return refuse(format!("peers: \"{id}\" is no node id: ids are numbers from 1"));
        };
        check_addr("peers", &addr)?;
        if peers.insert(number, addr).is_some() {
            return refuse(format!("peers: node {number} is named twice"));
        }
    }
    Ok(peers)
}

fn check_addr(setting: &str, addr: &str) -> Result<(), MetadError> {
    let parts = addr.rsplit_once(':').filter(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    if parts.is_none() { refuse(format!("{setting}: \"{addr}\" is not of the form HOST:PORT")) } else { Ok(()) }
}

fn is_loopback(addr: &str) -> bool {
    addr.to_socket_addrs().is_ok_and(|mut addrs| addrs.all(|addr| addr.ip().is_loopback()))
}

fn tls_paths(flags: &Flags, file: Option<TlsFile>) -> Result<Option<TlsPaths>, MetadError> {
    let file = file.unwrap_or_default();
    let ca = flags.tls_ca.clone().or(file.ca);
    let cert = flags.tls_cert.clone().or(file.cert);
    let key = flags.tls_key.clone().or(file.key);
    match (ca, cert, key) {
        (Some(ca), Some(cert), Some(key)) => Ok(Some(TlsPaths { ca, cert, key })),
        (None, None, None) => Ok(None),
        _ => refuse("TLS needs all three of ca, cert and key"),
    }
}

fn timing(file: Option<RaftFile>) -> Result<Timing, MetadError> {
    let file = file.unwrap_or_default();
    let election_min_ms = file.election_min_ms.unwrap_or(ELECTION_MIN_MS);
    let timing = Timing {
        // A file that shortens only the elections is complete.
        heartbeat_ms: file.heartbeat_ms.unwrap_or(HEARTBEAT_MS.min(election_min_ms / 2)),
        election_min_ms,
        election_max_ms: file.election_max_ms.unwrap_or(ELECTION_MAX_MS),
    };
    if timing.heartbeat_ms == 0 || timing.heartbeat_ms * 2 > timing.election_min_ms {
        return refuse("raft.election-min-ms must be at least twice raft.heartbeat-ms, which must not be 0");
    }
    if timing.election_min_ms >= timing.election_max_ms || timing.election_max_ms > 60_000 {
        return refuse("raft.election-max-ms must be above raft.election-min-ms, and at most 60000");
    }
    Ok(timing)
}

impl Config {
    /// # Errors
    /// One line that names the wrong setting.
    pub fn load(flags: Flags) -> Result<Config, MetadError> {
        let mut file = flags.config.as_deref().map(read_file).transpose()?.unwrap_or_default();
        let Some(id) = flags.id.or(file.id).filter(|id| *id > 0) else {
            return refuse("--id is needed: the number of this node, from 1");
        };
        let Some(data_dir) = flags.data_dir.clone().or(file.data_dir.take()) else {
            return refuse("--data-dir is needed: where this node keeps its data");
        };
        let tls = tls_paths(&flags, file.tls.take())?;
        let timing = timing(file.raft.take())?;
        let listed = match (&flags.peers, file.peers.take()) {
            (Some(text), _) => parse_peers(text)?,
            (None, Some(peers)) => number_peers(peers)?,
            (None, None) => BTreeMap::new(),
        };
        let named = (flags.listen.or(file.listen), flags.advertise.or(file.advertise));
        let (listen, advertise, peers) = addresses(id, named, listed)?;
        let admin = flags.admin_listen.or(file.admin_listen).unwrap_or_else(|| ADMIN_LISTEN.to_owned());
        let admin_listen = Some(admin).filter(|admin| admin != "off");
        if let Some(admin) = &admin_listen {
            check_addr("admin-listen", admin)?;
        }
        let rpc_threads = flags.rpc_threads.or(file.rpc_threads).unwrap_or_else(default_rpc_threads);
        if !(1..=RPC_THREADS_MAX).contains(&rpc_threads) {
            return refuse(format!("rpc-threads must be 1 to {RPC_THREADS_MAX}"));
        }
        let insecure = flags.insecure || file.insecure.unwrap_or(false);
        if tls.is_none() && !insecure && !is_loopback(&listen) {
            return refuse(format!(
                "listen address {listen} can be reached by others: set up [tls] with ca, cert and key, or say --insecure"
            ));
        }
        let enforce_grants = flags.enforce_grants || file.enforce_grants.unwrap_or(false);
        if enforce_grants && tls.is_none() {
            return refuse("enforce-grants needs [tls], because only a certificate names a client");
        }
        let secrets_key = flags.secrets_key.or(file.secrets_key).or_else(credential);
        check_paths(&data_dir, secrets_key.as_deref(), tls.as_ref())?;
        let sealing = Arc::new(secrets_key.as_deref().map(Sealing::load).transpose()?.unwrap_or_default());
        let log_format = flags.log_format.or(file.log_format).unwrap_or_default();
        let memory = memory(flags.memory_mib.or(file.memory_mib))?;
        Ok(Config {
            id,
            listen,
            advertise,
            peers,
            data_dir,
            admin_listen,
            log_format,
            rpc_threads,
            reserve_bytes: flags.reserve_mib.or(file.reserve_mib).unwrap_or(RESERVE_MIB).saturating_mul(1 << 20),
            session_lease: session_lease(flags.session_lease_s.or(file.session_lease_s))?,
            upgrade_hold: Duration::from_secs(flags.upgrade_hold_s.or(file.upgrade_hold_s).unwrap_or(UPGRADE_HOLD_S)),
            checkpoint_log_bytes: checkpoint_log_bytes(flags.checkpoint_log_mib.or(file.checkpoint_log_mib), memory)?,
            memory,
            init: flags.init || file.init.unwrap_or(false),
            enforce_grants,
            skip_entry: flags.skip_entry,
            sync: !flags.no_sync,
            insecure: tls.is_none() && insecure,
            tls,
            sealing,
            audit_files: flags.audit_files || file.audit_files.unwrap_or(false),
            timing,
            disk_stall_max: disk_stall_max(flags.disk_stall_max_s.or(file.disk_stall_max_s))?,
            grow_in_pairs: flags.grow_in_pairs || file.grow_in_pairs.unwrap_or(false),
        })
    }
}

/// The file that systemd passes to the service (`LoadCredential=secrets-key:...`).
fn credential() -> Option<PathBuf> {
    let path = PathBuf::from(std::env::var_os("CREDENTIALS_DIRECTORY")?).join("secrets-key");
    path.exists().then_some(path)
}

fn memory(mib: Option<u64>) -> Result<Memory, MetadError> {
    let (least, most) = MEMORY_MIB_RANGE.into_inner();
    match mib.unwrap_or_else(|| default_mib(holdfast_daemon::process::memory::limit())) {
        mib if MEMORY_MIB_RANGE.contains(&mib) => Ok(Memory(mib << 20)),
        mib => refuse(format!("memory-mib must be {least} to {most}, and is {mib}")),
    }
}

fn disk_stall_max(seconds: Option<u64>) -> Result<Duration, MetadError> {
    let (least, most) = DISK_STALL_MAX_S_RANGE.into_inner();
    match seconds.unwrap_or(DISK_STALL_MAX_S) {
        seconds if DISK_STALL_MAX_S_RANGE.contains(&seconds) => Ok(Duration::from_secs(seconds)),
        seconds => refuse(format!("disk-stall-max-s must be {least} to {most}, and is {seconds}")),
    }
}

fn checkpoint_log_bytes(mib: Option<u64>, memory: Memory) -> Result<u64, MetadError> {
    match mib.unwrap_or(CHECKPOINT_LOG_MIB.min(memory.log_mib())) {
        mib @ 1..=CHECKPOINT_LOG_MIB_MAX => Ok(mib << 20),
        _ => refuse(format!("checkpoint-log-mib must be 1 to {CHECKPOINT_LOG_MIB_MAX}")),
    }
}

fn session_lease(seconds: Option<u64>) -> Result<Duration, MetadError> {
    match seconds {
        None => Ok(Duration::from_millis(SESSION_LEASE_MS)),
        Some(seconds) if SESSION_LEASE_S.contains(&seconds) => Ok(Duration::from_secs(seconds)),
        Some(_) => {
            let (least, most) = (SESSION_LEASE_S.start(), SESSION_LEASE_S.end());
            refuse(format!("session-lease-s must be {least} to {most}"))
        }
    }
}

fn default_rpc_threads() -> usize {
    std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).clamp(1, 4))
}

type Addresses = (String, String, BTreeMap<u64, String>);

/// Derives missing ones of listen, advertise and peers from the others.
fn addresses(
    id: u64,
    (listen, advertise): (Option<String>, Option<String>),
    mut peers: BTreeMap<u64, String>,
) -> Result<Addresses, MetadError> {
    if peers.is_empty() {
        let Some(own) = advertise.clone().or(listen.clone()) else {
            return refuse("--peers is needed: all members, as 1=HOST:PORT,2=HOST:PORT,3=HOST:PORT");
        };
        peers.insert(id, own);
    }
    let Some(own) = peers.get(&id).cloned() else {
        return refuse(format!("--peers must name this node too: there is no {id}=HOST:PORT among them"));
    };
    if let Some(advertise) = advertise.filter(|advertise| *advertise != own) {
        return refuse(format!("--advertise {advertise} differs from this node's address among the peers, {own}"));
    }
    let listen = listen.unwrap_or_else(|| own.clone());
    check_addr("listen", &listen)?;
    check_addr("advertise", &own)?;
    Ok((listen, own, peers))
}

#[cfg(test)]
#[path = "config_test.rs"]
mod tests;

//! The data directory's owner: a lock against a second process, and the file IDENTITY.
//!
//! ```text
//! IDENTITY   holdfast-metad-identity
//!            format = 1 and the highest feature level that the directory may contain, added together
//!            node = 2
//!            cluster = 32 hex digits. Empty until this node first belongs to a cluster
//!            store = 32 hex digits, random. Drawn with the directory, and again when its contents are lost
//!            learns = yes            Only while an admission is pending (see `admission_pending`)
//!            crc32c = 8 hex digits, of all lines before
//! ```

use crc_fast::CrcAlgorithm;
use holdfast_daemon::process::random;
use holdfast_proto::crash_points::{Point, crash_point};
use holdfast_proto::version::levels;
use holdfast_rules::store::node_record::StoreId;
use nix::fcntl::{Flock, FlockArg};
use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::num::NonZeroU128;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Format of a data directory at feature level 0.
const FORMAT: u64 = 1;
/// Newest format that this build reads. An older build refuses a newer format at its start.
fn format_max() -> u64 {
    FORMAT + u64::from(levels().newest)
}

fn new_store_id() -> StoreId {
    StoreId(NonZeroU128::new(u128::from_le_bytes(random::bytes())).unwrap_or(NonZeroU128::MIN))
}

const TITLE: &str = "holdfast-metad-identity";
/// A killed process keeps its lock until its last write to the disk has ended, which a busy disk delays.
const LOCK_PATIENCE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterId(pub u128);

impl ClusterId {
    pub fn random() -> ClusterId {
        ClusterId(u128::from_le_bytes(random::bytes()))
    }

    pub fn parse(text: &str) -> Option<ClusterId> {
        let digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        digits.then(|| u128::from_str_radix(text, 16).ok()).flatten().map(ClusterId)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("data directory {path} is in use by another metad process")]
    Locked { path: PathBuf },
    #[error("data directory {path} belongs to node {found}, but this is node {wanted}: check --id and --data-dir")]
    OtherNode { path: PathBuf, found: u64, wanted: u64 },
    #[error(
        "data directory {path} has format {found}, and this metad reads formats up to {newest}: start a newer metad"
    )]
    Newer { path: PathBuf, found: u64, newest: u64 },
    #[error("{path} is damaged ({detail}): restore it, or empty the data directory, and the peers fill this node")]
    Damaged { path: PathBuf, detail: &'static str },
    #[error("{doing} {path}")]
    Io {
        doing: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Owns the directory until it is dropped.
pub struct Identity {
    dir: PathBuf,
    node: u64,
    cluster: Option<ClusterId>,
    store: StoreId,
    admission_pending: bool,
    level: u32,
    is_new: bool,
    _lock: Flock<File>,
}

fn io_error(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> IdentityError {
    let path = path.to_owned();
    move |source| IdentityError::Io { doing, path, source }
}

impl Identity {
    /// Locks the directory for `node`. Creates the directory if it does not exist.
    ///
    /// # Errors
    /// The directory is locked, belongs to another node or to a newer metad, or its IDENTITY cannot be read.
    pub fn open(dir: &Path, node: u64) -> Result<Identity, IdentityError> {
        std::fs::create_dir_all(dir).map_err(io_error("create data directory", dir))?;
        let lock = lock(dir)?;
        let path = dir.join("IDENTITY");
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => Some(text),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Some(String::new()),
            Err(error) => return Err(io_error("read", &path)(error)),
        };
        let is_new = text.is_none();
        let read = text.map(|text| parse(&path, &text, node)).transpose()?;
        let Parsed { cluster, store: known, admission_pending, level } = read.unwrap_or_default();
        let store = known.unwrap_or_else(new_store_id);
        let dir = dir.to_owned();
        let identity = Identity { dir, node, cluster, store, admission_pending, level, is_new, _lock: lock };
        if known.is_none() {
            identity.write()?;
        }
        Ok(identity)
    }

    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Tells this data directory from all others that this node has had or will have.
    pub fn store(&self) -> StoreId {
        self.store
    }

    /// There was no IDENTITY file. Other files in the directory have no known owner then.
    pub(crate) fn is_new(&self) -> bool {
        self.is_new
    }

    /// The leader has admitted this node with an empty disk, but the node's own state does not show the admission yet.
    /// Until then the node must neither vote nor stand for election (metad/src/rpc/members/membership.md).
    pub fn admission_pending(&self) -> bool {
        self.admission_pending
    }

    /// Records durably that the directory may contain data of this feature level. From then on, versions that do not
    /// know the level refuse the directory.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn raise_level(&mut self, level: u32) -> Result<(), IdentityError> {
        if level <= self.level {
            return Ok(());
        }
        // Otherwise a retry would succeed without the file.
        let before = std::mem::replace(&mut self.level, level);
        self.write().inspect_err(|_| self.level = before)
    }

    /// Records durably that the admission is complete.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn complete_admission(&mut self) -> Result<(), IdentityError> {
        self.admission_pending = false;
        self.write()
    }

    /// Draws a new store id, durably, because the directory has lost its contents. Other nodes then treat this one as
    /// new.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(crate) fn renew_store(&mut self) -> Result<(), IdentityError> {
        self.store = new_store_id();
        self.admission_pending = false;
        self.write()
    }

    /// Moves the directory's contents into `damaged-<n>` and draws a new store id. Returns the path of `damaged-<n>`.
    ///
    /// # Errors
    /// A file cannot be moved or written.
    pub(crate) fn set_aside(&mut self) -> Result<PathBuf, IdentityError> {
        let (dir, fail) = (self.dir.clone(), io_error("set aside what is in", &self.dir));
        let moved = move_aside(&dir).map_err(fail)?;
        crash_point(Point::StateAside);
        self.renew_store()?;
        Ok(moved)
    }

    /// Records durably that this node belongs to `cluster`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn set_cluster(&mut self, cluster: ClusterId, admission_pending: bool) -> Result<(), IdentityError> {
        self.cluster = Some(cluster);
        self.admission_pending = admission_pending;
        self.write()
    }

    fn write(&self) -> Result<(), IdentityError> {
        let cluster = self.cluster.map(|cluster| cluster.to_string()).unwrap_or_default();
        let Identity { node, store, .. } = self;
        let format = FORMAT + u64::from(self.level);
        let pending = if self.admission_pending { "learns = yes\n" } else { "" };
        let body =
            format!("{TITLE}\nformat = {format}\nnode = {node}\ncluster = {cluster}\nstore = {store}\n{pending}");
        let text = format!("{body}crc32c = {:08x}\n", checksum(&body));
        let (part, path) = (self.dir.join("IDENTITY.part"), self.dir.join("IDENTITY"));
        replace_durably(&part, &path, text.as_bytes()).map_err(io_error("write", &path))
    }
}

fn replace_durably(part: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(part)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    crash_point(Point::IdentitySynced);
    std::fs::rename(part, path)?;
    crash_point(Point::IdentityNamed);
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()?;
    crash_point(Point::IdentityWritten);
    Ok(())
}

const ASIDE: &str = "damaged-";

fn move_aside(dir: &Path) -> io::Result<PathBuf> {
    let numbers = std::iter::successors(Some(1u64), |number| Some(number + 1));
    let mut targets = numbers.map(|number| dir.join(format!("{ASIDE}{number}"))).filter(|path| !path.exists());
    let target = targets.next().ok_or_else(|| io::Error::other("no free name"))?;
    std::fs::create_dir(&target)?;
    for entry in std::fs::read_dir(dir)? {
        let (entry, name) = entry.map(|entry| (entry.path(), entry.file_name()))?;
        let text = name.to_string_lossy();
        if !text.starts_with(ASIDE) && !text.starts_with("IDENTITY") && text != "LOCK" && text != "lost+found" {
            std::fs::rename(&entry, target.join(&name))?;
        }
    }
    File::open(&target)?.sync_all()?;
    File::open(dir)?.sync_all()?;
    Ok(target)
}

fn lock(dir: &Path) -> Result<Flock<File>, IdentityError> {
    let path = dir.join("LOCK");
    let file =
        OpenOptions::new().create(true).truncate(false).write(true).open(&path).map_err(io_error("open", &path))?;
    let (mut file, start) = (file, Instant::now());
    loop {
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => return Ok(lock),
            Err((unlocked, nix::errno::Errno::EWOULDBLOCK)) if start.elapsed() < LOCK_PATIENCE => file = unlocked,
            Err((_, nix::errno::Errno::EWOULDBLOCK)) => return Err(IdentityError::Locked { path: dir.to_owned() }),
            Err((_, errno)) => return Err(io_error("lock", &path)(errno.into())),
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn checksum(body: &str) -> u32 {
    crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, body.as_bytes()) as u32
}

#[derive(Default)]
struct Parsed {
    cluster: Option<ClusterId>,
    store: Option<StoreId>,
    admission_pending: bool,
    level: u32,
}

fn parse(path: &Path, text: &str, node: u64) -> Result<Parsed, IdentityError> {
    let damaged = |detail| IdentityError::Damaged { path: path.to_owned(), detail };
    let crc_at = text.find("crc32c = ").ok_or_else(|| damaged("no checksum"))?;
    let (body, crc) = text.split_at(crc_at);
    let field = |name: &str| body.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(" = "));
    if !body.starts_with(TITLE) {
        return Err(damaged("not an identity"));
    }
    // First, because a newer format may have other lines and another checksum.
    let format: u64 = field("format").and_then(|value| value.parse().ok()).ok_or_else(|| damaged("no format"))?;
    if format > format_max() {
        return Err(IdentityError::Newer { path: path.with_file_name(""), found: format, newest: format_max() });
    }
    let stored = crc.trim_end().strip_prefix("crc32c = ").and_then(|hex| u32::from_str_radix(hex, 16).ok());
    if stored != Some(checksum(body)) {
        return Err(damaged("checksum differs"));
    }
    let found = field("node").and_then(|value| value.parse().ok()).ok_or_else(|| damaged("no node"))?;
    if found != node {
        return Err(IdentityError::OtherNode { path: path.with_file_name(""), found, wanted: node });
    }
    let cluster = match field("cluster").unwrap_or_default() {
        "" => None,
        cluster => Some(ClusterId::parse(cluster).ok_or_else(|| damaged("cluster id"))?),
    };
    // Directories from before there were store ids have none.
    let store = field("store").map(|store| StoreId::parse(store).ok_or_else(|| damaged("store id"))).transpose()?;
    let level = format.saturating_sub(FORMAT) as u32;
    Ok(Parsed { cluster, store, admission_pending: field("learns") == Some("yes"), level })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_that_could_not_be_written_does_not_count_as_recorded() {
        let dir = tempfile::tempdir().expect("temp dir");
        let mut identity = Identity::open(dir.path(), 2).expect("fresh");
        std::fs::create_dir(dir.path().join("IDENTITY.part")).expect("an obstacle");
        assert!(identity.raise_level(1).is_err() && identity.raise_level(1).is_err());
    }

    #[test]
    fn an_identity_survives_and_refuses_another_node() {
        let dir = tempfile::tempdir().expect("temp dir");
        let cluster = ClusterId::random();
        let mut first = Identity::open(dir.path(), 2).expect("fresh");
        assert_eq!(first.cluster(), None);
        assert!(first.is_new());
        first.set_cluster(cluster, true).expect("write");
        let store = first.store();
        drop(first);
        let mut again = Identity::open(dir.path(), 2).expect("own");
        assert_eq!(
            (again.cluster(), again.store(), again.admission_pending(), again.is_new()),
            (Some(cluster), store, true, false)
        );
        again.complete_admission().expect("write");
        drop(again);
        assert!(!Identity::open(dir.path(), 2).expect("own").admission_pending());
        assert!(matches!(Identity::open(dir.path(), 3), Err(IdentityError::OtherNode { found: 2, wanted: 3, .. })));
    }

    #[test]
    fn an_identity_of_before_there_were_store_ids_gets_one_for_good() {
        let dir = tempfile::tempdir().expect("temp dir");
        let body = format!("{TITLE}\nformat = 1\nnode = 2\ncluster = {}\n", "7".repeat(32));
        let text = format!("{body}crc32c = {:08x}\n", checksum(&body));
        std::fs::write(dir.path().join("IDENTITY"), text).expect("write");
        let store = Identity::open(dir.path(), 2).expect("reads").store();
        let again = Identity::open(dir.path(), 2).expect("reads");
        assert_eq!((again.store(), again.cluster()), (store, ClusterId::parse(&"7".repeat(32))));
    }

    #[test]
    fn a_pending_admission_is_stored_under_the_name_that_older_versions_read() {
        let dir = tempfile::tempdir().expect("temp dir");
        let mut identity = Identity::open(dir.path(), 2).expect("fresh");
        identity.set_cluster(ClusterId(7), true).expect("write");
        let text = std::fs::read_to_string(dir.path().join("IDENTITY")).expect("read");
        assert!(text.contains("\nlearns = yes\n"), "{text}");
    }

    #[test]
    fn what_is_set_aside_is_kept_and_a_new_life_begins() {
        let dir = tempfile::tempdir().expect("temp dir");
        let mut identity = Identity::open(dir.path(), 1).expect("fresh");
        identity.set_cluster(ClusterId(7), false).expect("write");
        let mut stores = vec![identity.store()];
        for round in 1..=2 {
            std::fs::create_dir(dir.path().join("wal")).expect("make");
            std::fs::write(dir.path().join("wal/chunk"), [round]).expect("write");
            let aside = identity.set_aside().expect("moves");
            assert_eq!(std::fs::read(aside.join("wal/chunk")).expect("kept"), [round]);
            assert!(!dir.path().join("wal").exists() && !stores.contains(&identity.store()));
            stores.push(identity.store());
        }
        drop(identity);
        let again = Identity::open(dir.path(), 1).expect("reads");
        assert_eq!((again.store(), again.cluster()), (stores[2], Some(ClusterId(7))));
    }

    #[test]
    fn a_directory_has_one_owner_at_a_time() {
        let dir = tempfile::tempdir().expect("temp dir");
        let held = Identity::open(dir.path(), 1).expect("fresh");
        assert!(matches!(Identity::open(dir.path(), 1), Err(IdentityError::Locked { .. })));
        // A killed process may take a moment to let go of it.
        let ending = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(200));
            drop(held);
        });
        assert!(Identity::open(dir.path(), 1).is_ok());
        ending.join().expect("ends");
    }

    #[test]
    fn every_damaged_byte_is_noticed() {
        let dir = tempfile::tempdir().expect("temp dir");
        drop(Identity::open(dir.path(), 1).expect("fresh"));
        let path = dir.path().join("IDENTITY");
        let whole = std::fs::read(&path).expect("read");
        for at in 0..whole.len() - 1 {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x04;
            std::fs::write(&path, &damaged).expect("write");
            assert!(Identity::open(dir.path(), 1).is_err(), "byte {at}");
        }
        std::fs::write(&path, b"").expect("write");
        assert!(matches!(Identity::open(dir.path(), 1), Err(IdentityError::Damaged { .. })));
    }

    #[test]
    fn a_raised_directory_has_a_format_that_older_versions_refuse() {
        let dir = tempfile::tempdir().expect("temp dir");
        let format = || std::fs::read_to_string(dir.path().join("IDENTITY")).expect("read");
        let mut identity = Identity::open(dir.path(), 1).expect("fresh");
        assert!(format().contains("\nformat = 1\n"));
        identity.raise_level(1).expect("write");
        assert!(format().contains("\nformat = 2\n"));
        drop(identity);
        let mut again = Identity::open(dir.path(), 1).expect("reads");
        again.renew_store().expect("write");
        assert!(format().contains("\nformat = 2\n"));
    }

    #[test]
    fn a_newer_format_is_refused_by_name() {
        let dir = tempfile::tempdir().expect("temp dir");
        std::fs::write(dir.path().join("IDENTITY"), format!("{TITLE}\nformat = 999\nnew = x\ncrc32c = 0\n"))
            .expect("write");
        assert!(matches!(Identity::open(dir.path(), 1), Err(IdentityError::Newer { found: 999, .. })));
    }
}

//! Finds the folders of a volume in directories, and closes those that other users can enter. No folder is closed while
//! a client may depend on it being open.

use super::reach::directory;
use holdfast_backups::store::BACKUPS_PREFIX;
use holdfast_blocks::keys::volume_prefix;
use holdfast_blocks::object::privacy::Folder;
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_meta::config::host;
use holdfast_proto::pb;
use std::path::Path;
use std::time::Duration;

const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The folders of a volume in one bucket.
pub struct Folders {
    objects: Folder,
    /// None: no backup was made yet.
    backups: Option<Folder>,
}

impl Folders {
    /// Those in the volume's own bucket and in its replicas that this machine has. Empty if a directory hangs.
    pub async fn find(volume: pb::VolumeSettings, replicas: Vec<pb::Replica>) -> Vec<Folders> {
        let search = holdfast_daemon::process::task::spawn_for_store(move || Folders::of(&volume, &replicas));
        tokio::time::timeout(SEARCH_TIMEOUT, search).await.ok().and_then(Result::ok).unwrap_or_default()
    }

    fn of(volume: &pb::VolumeSettings, replicas: &[pb::Replica]) -> Vec<Folders> {
        let own = replicas.iter().filter(|replica| replica.volume == volume.id);
        let storages = volume.storage.iter().chain(own.filter_map(|replica| replica.storage.as_ref()));
        let find = |bucket: &Path| {
            let backups = Folder::find(&bucket.join(format!("{BACKUPS_PREFIX}{}", volume.name)));
            Some(Folders { objects: Folder::find(&bucket.join(volume_prefix(volume)))?, backups })
        };
        storages.filter_map(directory).filter_map(find).collect()
    }

    pub fn each(&self) -> impl Iterator<Item = &Folder> {
        std::iter::once(&self.objects).chain(&self.backups)
    }

    pub(crate) fn are_open(&self) -> bool {
        self.each().any(|folder| folder.open_bits() != 0)
    }

    /// Root's backup job makes the folder of the backups. The owner of the objects needs it too, for `mount --at`.
    pub(crate) fn share_backups(&self) -> Result<(), ClientError> {
        let owner = self.objects.owner();
        let is_of_root = |backups: &&Folder| backups.owner() == 0 && owner != 0 && nix::unistd::geteuid().is_root();
        let Some(backups) = self.backups.as_ref().filter(is_of_root) else { return Ok(()) };
        Ok(backups.give_to(owner).context(format!("cannot change the owner of {}", backups.path.printable()))?)
    }

    /// A session that `close` may lock out. The cluster does not know the users of other machines.
    pub(crate) fn dependent<'a>(&self, sessions: &'a [pb::SessionInfo]) -> Option<&'a pb::SessionInfo> {
        let is_admitted = |session: &pb::SessionInfo| {
            let user = Some(session).filter(|session| session.host == host()).and_then(User::of);
            user.is_some_and(|user| self.objects.admits(user.id, &user.groups))
        };
        sessions.iter().find(|session| !is_admitted(session))
    }

    pub fn close(&self) -> Result<(), ClientError> {
        let mut open = self.each().filter(|folder| folder.open_bits() != 0);
        Ok(open.try_for_each(|folder| folder.close().context(format!("cannot close {}", folder.path.printable())))?)
    }
}

/// The user of a session on this machine.
struct User {
    id: u32,
    groups: Vec<u32>,
}

impl User {
    fn of(session: &pb::SessionInfo) -> Option<User> {
        User::of_process(session.pid).or_else(|| User::of_mount(&session.mountpoint))
    }

    fn of_process(pid: u32) -> Option<User> {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let numbers = |name: &str| -> Vec<u32> {
            let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
            line.split_whitespace().filter_map(|number| number.parse().ok()).collect()
        };
        // The last id is the one for access to files.
        let groups = numbers("Groups:").into_iter().chain(numbers("Gid:").pop()).collect();
        Some(User { id: numbers("Uid:").pop()?, groups })
    }

    /// After a remount, another process has the session.
    fn of_mount(point: &str) -> Option<User> {
        let table = std::fs::read_to_string("/proc/self/mounts").ok()?;
        let escaped = point.replace(' ', "\\040");
        let line = table.lines().rfind(|line| line.split(' ').nth(1) == Some(&escaped))?;
        let number = |name| line.split([' ', ',']).find_map(|option| option.strip_prefix(name)?.parse().ok());
        Some(User { id: number("user_id=")?, groups: Vec::from_iter(number("group_id=")) })
    }
}

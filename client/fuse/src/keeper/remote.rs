//! Asks the keeper of a mount, from another process of root or of the mount's owner.

use super::channel::{Channel, Kind, Word};
use super::held::{self, Held};
use crate::control;
use crate::mount::{ask, hand_over, verdict};
use crate::table;
use holdfast_common::error::{ClientError, Context, Failed};
use holdfast_daemon::text::printable::AsPrintable;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// In the name of the keeper's socket.
pub(super) const KIND: &str = "keeper";
/// The keeper may be busy with another remount, or with a death.
const TURN_DEADLINE: Duration = Duration::from_secs(300);
const MOUNT_DEADLINE: Duration = Duration::from_secs(5);
const SILENT: &str = "the keeper of the mount does not answer (see the mount's log: it may wait for the cluster)";

#[derive(Debug)]
pub struct Remote {
    channel: Channel,
    /// Absolute, and without links.
    pub dir: PathBuf,
}

fn hear(channel: &Channel, wanted: Kind, deadline: Duration) -> Result<(Word, Held), ClientError> {
    let heard = channel.hear_within(deadline).and_then(|heard| heard.ok_or(io::ErrorKind::TimedOut.into()));
    match heard.context(SILENT)? {
        (word, _) if word.kind() == Kind::Failed => Err(word.error()),
        (word, held) if word.kind() == wanted => Ok((word, held)),
        _ => Err(Failed::new(SILENT, io::Error::from(io::ErrorKind::InvalidData)).into()),
    }
}

impl Remote {
    /// # Errors
    /// The directory is no mount, or its keeper cannot be reached.
    pub fn connect(dir: &Path) -> Result<Remote, ClientError> {
        let (shown, dir, table) = (dir.printable(), table::resolve(dir)?, table::read()?);
        let entry = table::find(&table, &dir).filter(|entry| entry.is_holdfast());
        let entry = entry.ok_or_else(|| ClientError::Failed(format!("{shown} is not a holdfast mount")))?;
        if let Some((stream, _)) = verdict::connect(KIND, entry.device, entry.owner) {
            return Ok(Remote { channel: Channel(stream), dir });
        }
        let errno = ask::within(MOUNT_DEADLINE, move || {
            let asked = control::ask_mount(&dir, control::KEEPER_XATTR);
            Ok(asked.err().and_then(|error| error.raw_os_error()).unwrap_or(0).to_string())
        });
        let why = match errno.and_then(|errno| errno.parse().ok()) {
            // Root may not use the mount of a user.
            Some(0 | libc::EACCES) => "its keeper cannot be reached: run this in the network namespace of the mount",
            Some(_) => "it has ended: mount it again",
            None => "it does not answer",
        };
        Err(ClientError::Failed(format!("{shown} cannot be handed over, because {why}")))
    }

    fn ask(&self, word: Word, wanted: Kind) -> Result<(Word, Held), ClientError> {
        // A keeper that refuses does not listen first, so its answer counts.
        let _ = self.channel.say(word);
        hear(&self.channel, wanted, TURN_DEADLINE)
    }

    /// Begins a remount. Returns the arguments of `holdfast mount` that the mount has now.
    ///
    /// # Errors
    /// This user may not ask.
    pub fn begin(&self) -> Result<Vec<OsString>, ClientError> {
        self.ask(Word::new(Kind::Remount), Kind::Current).map(|(word, _)| word.args())
    }

    /// Returns when a new process serves with these arguments. `program`: None for the installed one.
    ///
    /// # Errors
    /// Why that process does not serve.
    pub fn finish(self, program: Option<&str>, args: &[OsString]) -> Result<(), ClientError> {
        let order = Word::new(Kind::Replace).with_text(program.unwrap_or_default()).with_args(args);
        self.channel.say(order).context(SILENT)?;
        // Once the old process is gone, the new one waits for the cluster without a limit.
        hear(&self.channel, Kind::Done, Duration::MAX).map(drop)
    }

    /// In place of `begin`. A spare stays good through remounts and deaths.
    ///
    /// # Errors
    /// This user may not ask, or no process takes this mount over.
    pub fn spare(self) -> Result<Spare, ClientError> {
        self.ask(Word::new(Kind::Lend), Kind::Lent).map(Spare::of)
    }

    /// In place of `begin`. Keeper and server end, and leave their unsaved data in the notes. Only the spare has the
    /// mount from then on.
    ///
    /// # Errors
    /// As `spare`, or the server does not stop. It goes on then.
    pub fn leave(self, _: &Spare) -> Result<(), ClientError> {
        self.ask(Word::new(Kind::Leave), Kind::Done).map(drop)
    }
}

/// A copy of what a keeper holds. With it a mount outlives its keeper too, and `holdfast mount --adopt` starts another
/// one. Until then, or until the last spare is dropped, programs wait.
#[derive(Debug)]
pub struct Spare {
    pub held: Held,
    /// Of `holdfast mount`, when the copy was made.
    pub args: Vec<OsString>,
}

impl Spare {
    fn of((word, mut held): (Word, Held)) -> Spare {
        held.0.retain(|(name, _)| !name.as_bytes().starts_with(held::SOCKET.as_bytes()));
        Spare { held, args: word.args() }
    }

    /// # Errors
    /// The other side is gone.
    pub fn send(&self, to: UnixStream) -> io::Result<()> {
        Channel(to).give(Word::new(Kind::Lent).with_args(&self.args), &self.held)
    }

    /// # Errors
    /// The other side has sent none.
    pub fn receive(from: UnixStream) -> Result<Spare, ClientError> {
        hear(&Channel(from), Kind::Lent, TURN_DEADLINE).map(Spare::of)
    }

    /// The mount is unmounted. Drop the spare then: it locks the stage.
    pub fn has_ended(&self) -> bool {
        self.held.get(held::FUSE).is_none_or(hand_over::has_ended)
    }

    /// Whether a keeper lives. It must be another process than this one.
    pub fn is_kept(&self) -> bool {
        self.held.is_locked(held::Role::Keeper)
    }
}

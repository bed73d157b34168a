//! The words between a keeper and its servers, and between a keeper and those who ask it. A keeper runs the program of
//! the day of its mount, so later releases must go on speaking these words.
//!
//! word: length u32 LE, with the descriptors | `Word` as protobuf

use super::held::Held;
use holdfast_common::error::ClientError;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};
use prost::Message;
use std::ffi::OsString;
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::os::fd::{AsFd, AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::net::UnixStream;
use std::time::Duration;

const WORD_BYTES_MAX: usize = 1 << 20;
/// SCM_MAX_FD of Linux.
const DESCRIPTORS_MAX: usize = 253;
/// For the rest of a word that has begun.
const REST_DEADLINE: Duration = Duration::from_secs(10);

/// Words of an unknown kind are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Kind {
    Unknown = 0,
    /// To a server: mount anew. `args`: the directory.
    Mount = 1,
    /// To a server: get ready to take over what is held. `args`: the directory. `text`: how the last server has died;
    /// empty if it lives.
    Prepare = 2,
    Prepared = 3,
    /// To a server: send what must be held. To a keeper: send a copy of it.
    Lend = 4,
    Lent = 5,
    /// To the old server: stop all threads, and leave a parcel.
    Stop = 6,
    Stopped = 7,
    /// To the old server: go on.
    Continue = 8,
    /// To the new server: read the notes, and change nothing.
    Check = 9,
    Checked = 10,
    /// To the new server: the old one has ended.
    Go = 11,
    /// From a server, with what must be held and the device.
    Serving = 12,
    /// From the first server. `text`: for what.
    Waiting = 13,
    /// From a server: the mount ends, so nobody shall take it over.
    Ending = 14,
    /// From a server: all data is saved. From a keeper: the new server serves, or the last one has left its parcel.
    Done = 15,
    /// `text`: why.
    Failed = 16,
    /// To a keeper. It answers with `Current`, and waits for `Replace`.
    Remount = 17,
    /// `args`: those of the server.
    Current = 18,
    /// `args`: those of the next server. `text`: its program; empty for the installed one.
    Replace = 19,
    /// To a keeper, from one who has a spare: stop the server, answer with `Done`, and end. The parcel stays.
    Leave = 20,
}

#[derive(Clone, PartialEq, Message)]
pub struct Word {
    #[prost(enumeration = "Kind", tag = 1)]
    pub kind: i32,
    #[prost(string, tag = 2)]
    pub text: String,
    #[prost(bytes = "vec", repeated, tag = 3)]
    args: Vec<Vec<u8>>,
    /// Of the descriptors.
    #[prost(bytes = "vec", repeated, tag = 4)]
    names: Vec<Vec<u8>>,
    /// With `Failed`: it was wrong usage.
    #[prost(bool, tag = 5)]
    pub is_usage: bool,
    /// With `Serving`: if this server dies, start another one.
    #[prost(bool, tag = 6)]
    pub takes_over: bool,
    /// With `Serving`: major and minor.
    #[prost(uint32, repeated, tag = 7)]
    pub device: Vec<u32>,
    /// With `Prepare`: the last server had another keeper. If it has left a parcel, it has not died.
    #[prost(bool, tag = 8)]
    pub is_adopted: bool,
}

impl Word {
    pub fn new(kind: Kind) -> Word {
        Word { kind: kind.into(), ..Word::default() }
    }

    /// `Done` or `Failed`.
    pub fn of(result: &Result<(), ClientError>) -> Word {
        let Err(error) = result else { return Word::new(Kind::Done) };
        Word { is_usage: matches!(error, ClientError::Usage(_)), ..Word::new(Kind::Failed) }
            .with_text(error.to_string())
    }

    /// The error in `Failed`.
    pub fn error(self) -> ClientError {
        if self.is_usage { ClientError::Usage(self.text) } else { ClientError::Failed(self.text) }
    }

    pub fn with_text(self, text: impl Into<String>) -> Word {
        Word { text: text.into(), ..self }
    }

    pub fn with_args(self, args: &[OsString]) -> Word {
        Word { args: args.iter().map(|arg| arg.as_bytes().to_vec()).collect(), ..self }
    }

    pub fn args(&self) -> Vec<OsString> {
        self.args.iter().cloned().map(OsString::from_vec).collect()
    }
}

#[derive(Debug)]
pub struct Channel(pub UnixStream);

impl Channel {
    /// # Errors
    /// The other side is gone.
    pub fn say(&self, word: Word) -> io::Result<()> {
        self.give(word, &Held::default())
    }

    /// # Errors
    /// As `say`.
    pub fn give(&self, word: Word, held: &Held) -> io::Result<()> {
        let (names, fds): (_, Vec<RawFd>) =
            held.0.iter().map(|(name, fd)| (name.as_bytes().to_vec(), fd.as_raw_fd())).unzip();
        let body = Word { names, ..word }.encode_to_vec();
        let bytes = [&(body.len() as u32).to_le_bytes()[..], &body].concat();
        let rights = [ControlMessage::ScmRights(&fds)];
        let rights = if fds.is_empty() { &[][..] } else { &rights };
        self.0.set_write_timeout(Some(REST_DEADLINE))?;
        let sent = sendmsg::<()>(self.0.as_raw_fd(), &[IoSlice::new(&bytes)], rights, MsgFlags::MSG_NOSIGNAL, None)?;
        (&self.0).write_all(&bytes[sent..])
    }

    /// None: no word has begun within this time.
    ///
    /// # Errors
    /// The other side is gone, or does not speak these words.
    pub(crate) fn hear_within(&self, time: Duration) -> io::Result<Option<(Word, Held)>> {
        let time = PollTimeout::try_from(time).unwrap_or(PollTimeout::NONE);
        loop {
            match poll(&mut [PollFd::new(self.0.as_fd(), PollFlags::POLLIN)], time) {
                Err(nix::Error::EINTR) => {}
                ready => return if ready? == 0 { Ok(None) } else { self.read().map(Some) },
            }
        }
    }

    /// # Errors
    /// As `hear_within`.
    pub fn hear(&self) -> io::Result<(Word, Held)> {
        self.hear_within(Duration::MAX)?.ok_or_else(|| io::ErrorKind::TimedOut.into())
    }

    fn read(&self) -> io::Result<(Word, Held)> {
        let (mut len, mut space, mut fds) = ([0; 4], nix::cmsg_space!([RawFd; DESCRIPTORS_MAX]), Vec::new());
        let mut parts = [IoSliceMut::new(&mut len)];
        let first = recvmsg::<()>(self.0.as_raw_fd(), &mut parts, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC)?;
        for message in first.cmsgs()? {
            if let ControlMessageOwned::ScmRights(raw) = message {
                // SAFETY: the kernel has just opened them for this process.
                fds.extend(raw.into_iter().map(|fd| unsafe { OwnedFd::from_raw_fd(fd) }));
            }
        }
        let got = first.bytes;
        self.0.set_read_timeout(Some(REST_DEADLINE))?;
        (&self.0).read_exact(&mut len[got..])?;
        let len = Some(u32::from_le_bytes(len) as usize).filter(|len| *len <= WORD_BYTES_MAX);
        let mut body = vec![0; len.ok_or(io::ErrorKind::InvalidData)?];
        (&self.0).read_exact(&mut body)?;
        let mut word = Word::decode(&body[..])?;
        if word.names.len() != fds.len() {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let held = Held(word.names.drain(..).map(OsString::from_vec).zip(fds).collect());
        Ok((word, held))
    }
}

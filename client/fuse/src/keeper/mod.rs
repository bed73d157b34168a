//! The keeper: the process that was started to mount. It serves no request. It holds the mount's descriptors, starts
//! the process that serves, replaces it, passes signals on, and ends with its result.
//!
//! Invariant: a server changes the notes or uses the session only after all earlier servers are silent.
//!
#![doc = include_str!("hand-over.md")]

pub mod channel;
pub mod held;
pub mod remote;
mod server;
mod state;

pub use server::FLAG;

use crate::mount::{checks, guard, hand_over, process, verdict};
use channel::{Channel, Kind, Word};
use held::{Held, Role};
use holdfast_common::error::{ClientError, Context};
use holdfast_daemon::text::printable::AsPrintable;
use holdfast_vfs::Device;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::socket::{Backlog, listen};
use server::{LOOKS_EVERY, Program, Server};
use state::{Event, Next, Outcome, State};
use std::ffi::OsString;
use std::os::fd::AsFd;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Servers begin with these blocked, so none is lost before they listen.
pub const SIGNALS: [Signal; 4] = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM, Signal::SIGCHLD];
/// After a server that has failed to start.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// For the steps of a remount during which the old server serves.
const PREPARE_DEADLINE: Duration = Duration::from_secs(30);
/// For those during which it is stopped, and for the words of whoever asks.
const STEP_DEADLINE: Duration = Duration::from_secs(10);
/// A process that has said its last word, or was killed, ends within this time unless it hangs.
const EXIT_GRACE: Duration = Duration::from_secs(1);

/// Whoever has started the mount.
pub trait Starter {
    /// # Errors
    /// Nobody wants the mount any more.
    fn waiting(&mut self, why: &str) -> Result<(), ClientError>;
    fn ready(&mut self);
    /// SIGHUP has come.
    fn hung_up(&mut self);
}

struct Keeper<'a> {
    starter: &'a mut dyn Starter,
    signals: SignalFd,
    dir: PathBuf,
    program: Program,
    server: Server,
    /// Servers that were killed, and are not reaped yet.
    former: Vec<Server>,
    held: Held,
    /// None: the mount has not begun, or ends.
    control: Option<UnixListener>,
    state: State,
    /// SIGTERM or SIGINT has come.
    stop: Option<Signal>,
}

/// Keeps a mount until it has ended, or is left to another keeper. `args`: those of `holdfast mount`. `adopted`: what
/// another keeper has held. Call it while the process has one thread.
///
/// # Errors
/// Why the volume was not mounted, why the mount has ended early, or what was not saved at its end.
pub fn run(
    dir: PathBuf,
    args: Vec<OsString>,
    adopted: Option<Held>,
    starter: &mut impl Starter,
) -> Result<(), ClientError> {
    let doing = "cannot keep the mount";
    let signals = SigSet::from_iter(SIGNALS);
    let signals = signals
        .thread_block()
        .and_then(|()| SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC));
    let signals = signals.map_err(std::io::Error::from).context(doing)?;
    // The guard of each server outlives it, and a container may have nobody else who reaps it.
    let _ = prctl::set_child_subreaper(true);
    // Not the name of the program, by which people look for the process that serves.
    let _ = prctl::set_name(c"holdfast-keeper");
    let path = process::installed().context(doing)?;
    let file = (!path.exists()).then(|| std::fs::File::open("/proc/self/exe")).transpose().context(doing)?;
    adopted.iter().try_for_each(claim)?;
    let program = Program { path, file, args };
    let mut keeper = Keeper {
        starter,
        signals,
        dir,
        server: Server::start(&program)?,
        program,
        former: Vec::new(),
        held: Held::default(),
        control: None,
        state: State::default(),
        stop: None,
    };
    match adopted {
        Some(held) => {
            keeper.held = held;
            let mut prepare = keeper.order(Kind::Prepare).with_text("it has died with its keeper");
            prepare.is_adopted = true;
            match keeper.bring_up(prepare) {
                Ok(()) => keeper.starter.ready(),
                Err(_) if keeper.server.is_ending => keeper.let_go(),
                Err(error) => return Err(error),
            }
        }
        None => keeper.server.channel.say(keeper.order(Kind::Mount)).context(doing)?,
    }
    keeper.keep()
}

/// Makes sure that the last keeper and its server have ended.
fn claim(held: &Held) -> Result<(), ClientError> {
    if !held.lock(Role::Keeper) {
        return Err(ClientError::Failed("this mount has a keeper that lives".into()));
    }
    // It is killed with its keeper. If it is still there after this time, it waits for the mount itself.
    let deadline = Instant::now() + EXIT_GRACE;
    while held.is_locked(Role::Server) && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(5));
    }
    Ok(())
}

impl Keeper<'_> {
    fn keep(&mut self) -> Result<(), ClientError> {
        while !self.state.has_left() {
            self.listen();
            let ends = [self.signals.as_fd(), self.server.channel.0.as_fd()]
                .into_iter()
                .chain(self.control.as_ref().map(AsFd::as_fd));
            let mut ends: Vec<_> = ends.map(|fd| PollFd::new(fd, PollFlags::POLLIN)).collect();
            // Whatever ends the wait, everything is looked at.
            let _ = poll(&mut ends, PollTimeout::try_from(5 * LOOKS_EVERY).unwrap_or(PollTimeout::MAX));
            self.pass_signals_on();
            // Asked first, so that its last words are heard.
            let has_ended = self.server.has_ended();
            let is_gone = !self.hear()? || has_ended;
            if is_gone && !self.state.takes_over() {
                return self.end();
            } else if is_gone {
                let why = self.server.end(Duration::ZERO);
                self.take_over(why)?;
            } else if let Some((asker, _)) = self.control.as_ref().and_then(|control| control.accept().ok()) {
                self.answer(&Channel(asker))?;
            }
        }
        Ok(())
    }

    fn pass_signals_on(&mut self) {
        while let Some(signal) = self.signals.read_signal().ok().flatten() {
            Signal::try_from(signal.ssi_signo as i32).into_iter().for_each(|signal| self.pass_on(signal));
        }
    }

    fn pass_on(&mut self, signal: Signal) {
        match signal {
            Signal::SIGCHLD => {
                self.former.retain_mut(|server| !server.is_reaped());
                return guard::reap();
            }
            Signal::SIGHUP => self.starter.hung_up(),
            // Unlike SIGINT, SIGTERM limits the wait for the cluster and the store.
            _ if self.stop == Some(Signal::SIGTERM) => {}
            _ => self.stop = Some(signal),
        }
        self.server.signal(signal);
    }

    /// Takes the words that the server has said by itself. False: it has closed its channel.
    fn hear(&mut self) -> Result<bool, ClientError> {
        loop {
            let (word, held) = match self.server.channel.hear_within(Duration::ZERO) {
                Ok(Some(heard)) => heard,
                none => return Ok(none.is_ok()),
            };
            match word.kind() {
                Kind::Waiting => self.starter.waiting(&word.text)?,
                Kind::Serving => {
                    self.serves(&word, held);
                    self.starter.ready();
                }
                Kind::Ending => self.let_go(),
                Kind::Done => self.state.on(Event::Reported(Ok(()))),
                Kind::Failed => self.state.on(Event::Reported(Err(word.error()))),
                Kind::Lent => {
                    drop(held);
                    self.held.lock(Role::Keeper);
                }
                _ => {}
            }
        }
    }

    fn serves(&mut self, word: &Word, held: Held) {
        // Whoever connects learns the id of the last process that has called listen(2), and waits for its end.
        let _ = held.get(held::VERDICT).map(|socket| listen(&socket, Backlog::MAXCONN));
        let device = word.device.first_chunk().map(|&[major, minor]| Device { major, minor });
        self.state.on(Event::Serves { at: Instant::now(), device, takes_over: word.takes_over });
        self.program.file = self.server.program_file();
        self.held = held;
        self.drop_needless();
        self.held.lock(Role::Keeper);
        self.listen();
        self.stop.inspect(|signal| self.server.signal(*signal));
    }

    /// The keeper of an earlier mount with this device may still have the socket's name. Until that one has ended,
    /// `holdfast remount` does not find this one.
    fn listen(&mut self) {
        if self.control.is_none() {
            self.control = self.state.device().and_then(|device| verdict::bind(remote::KIND, device).ok());
        }
    }

    /// If no server follows a death, the mount ends with its process, and frees its stage and its ports at once.
    fn drop_needless(&mut self) {
        self.held.0.retain(|(name, _)| self.state.takes_over() || name == held::NOTES);
    }

    /// The mount ends, and its device may go to another one.
    fn let_go(&mut self) {
        self.state.on(Event::Ends);
        self.control = None;
        self.drop_needless();
    }

    fn end(&mut self) -> Result<(), ClientError> {
        self.let_go();
        let outcome = self.state.outcome();
        let how = self.server.end(if matches!(outcome, Outcome::Reported(_)) { STEP_DEADLINE } else { EXIT_GRACE });
        guard::reap();
        match outcome {
            Outcome::Reported(result) => result,
            Outcome::Died => Err(ClientError::Failed(format!("the mount's process has died ({how})"))),
            Outcome::NeverServed => {
                checks::take_away_if_dead(&self.dir)?;
                Err(ClientError::Failed(format!("the mount's process ended before it was ready ({how})")))
            }
        }
    }

    /// Starts servers until one serves. They run the same file with the same arguments as the last one that did.
    /// A server that waits for the cluster gets all the time that it needs, and ends the mount if it is told to.
    fn take_over(&mut self, mut why: String) -> Result<(), ClientError> {
        while !self.server.is_ending {
            self.server.silence()?;
            match self.state.replace(Instant::now()) {
                Next::Start => {}
                Next::StartWithoutData => self.held.get(held::NOTES).into_iter().for_each(holdfast_notes::give_up_data),
                Next::GiveUp => {
                    let dir = self.dir.printable();
                    let why = format!("no process can serve {dir}, so it has ended; the last one: {why}");
                    return Err(ClientError::Failed(why));
                }
            }
            let started = Server::start(&self.program).map(|next| self.replace(next));
            match started.and_then(|()| self.bring_up(self.order(Kind::Prepare).with_text(&why))) {
                Ok(()) => return Ok(()),
                Err(error) => why = error.to_string(),
            }
            std::thread::sleep(RETRY_PAUSE);
        }
        self.let_go();
        Ok(())
    }

    fn replace(&mut self, next: Server) {
        self.former.push(std::mem::replace(&mut self.server, next));
    }

    /// Leads a new server through all steps, when no other one is left.
    fn bring_up(&mut self, prepare: Word) -> Result<(), ClientError> {
        self.stop.inspect(|signal| self.server.signal(*signal));
        // If it is gone, its last word says why.
        let _ = self.server.channel.give(prepare, &self.held);
        self.wait_for(Kind::Prepared)?;
        self.tell_without_limit(Kind::Check, Kind::Checked)?;
        self.tell_without_limit(Kind::Go, Kind::Serving).map(|(word, held)| self.serves(&word, held))
    }

    fn tell_without_limit(&mut self, kind: Kind, wanted: Kind) -> Result<(Word, Held), ClientError> {
        // If it is gone, its last word says why.
        let _ = self.server.channel.say(Word::new(kind));
        self.wait_for(wanted)
    }

    /// Waits for a word of the only server, which may wait for the cluster.
    fn wait_for(&mut self, wanted: Kind) -> Result<(Word, Held), ClientError> {
        loop {
            if let Some(answer) = self.server.answer(wanted)? {
                return Ok(answer);
            }
            self.pass_signals_on();
            if self.held.get(held::FUSE).is_some_and(hand_over::has_ended) {
                // The sockets are named after the device, which may go to another mount now.
                self.control = None;
                self.held.take(held::VERDICT);
            }
        }
    }

    /// The first word to a server.
    fn order(&self, kind: Kind) -> Word {
        Word::new(kind).with_args(&[self.dir.clone().into()])
    }

    /// Serves one who asks. Others wait in the socket's queue, so remounts come one after the other.
    ///
    /// # Errors
    /// The mount has ended.
    fn answer(&mut self, asker: &Channel) -> Result<(), ClientError> {
        let hear = || asker.hear_within(STEP_DEADLINE).ok().flatten().map(|(word, _)| word);
        let refuse = |why: &str| Word::of(&Err(ClientError::Failed(why.to_owned())));
        let is_owner = verdict::is_of_owner(&asker.0);
        // The asker may be gone, so errors of the socket do not count.
        let _ = match is_owner.then(hear).map(|word| word.map(|word| word.kind())) {
            None => asker.say(refuse("only root and the user who has mounted it may do that")),
            Some(Some(Kind::Lend)) if self.state.takes_over() => {
                asker.give(Word::new(Kind::Lent).with_args(&self.program.args), &self.held)
            }
            Some(Some(Kind::Leave)) if self.state.takes_over() => asker.say(Word::of(&self.leave()?)),
            Some(Some(Kind::Lend | Kind::Leave)) => asker.say(refuse("this mount ends with its process")),
            Some(Some(Kind::Remount)) => {
                let asked =
                    asker.say(Word::new(Kind::Current).with_args(&self.program.args)).ok().and_then(|()| hear());
                let Some(order) = asked.filter(|word| word.kind() == Kind::Replace) else { return Ok(()) };
                let path = if order.text.is_empty() { self.program.path.clone() } else { order.text.clone().into() };
                let done = self.remount(Program { path, file: None, args: order.args() });
                let _ = asker.say(Word::of(&done.clone().and_then(|done| done)));
                return done.map(drop);
            }
            Some(_) => Ok(()),
        };
        Ok(())
    }

    /// The inner error: the mount goes on with its old program and options. The outer one: it has ended.
    fn remount(&mut self, program: Program) -> Result<Result<(), ClientError>, ClientError> {
        let mut next = match self.lend().and_then(|()| Server::start(&program)) {
            Ok(next) => next,
            Err(error) => return Ok(Err(self.go_on(error))),
        };
        if let Err(error) = self.stop_for(&mut next) {
            next.signal(Signal::SIGKILL);
            self.former.push(next);
            return Ok(Err(self.go_on(error)));
        }
        self.server.silence()?;
        self.replace(next);
        match self.tell_without_limit(Kind::Go, Kind::Serving) {
            Ok((word, held)) => {
                self.program = program;
                self.state.on(Event::Remounted);
                self.serves(&word, held);
                Ok(Ok(()))
            }
            Err(error) => self.take_over(error.to_string()).map(|()| Err(error)),
        }
    }

    /// Ends the server as a remount does, but starts no other one. The errors are those of `remount`.
    fn leave(&mut self) -> Result<Result<(), ClientError>, ClientError> {
        if let Err(error) = self.server.tell(Kind::Stop, Kind::Stopped, Instant::now() + STEP_DEADLINE) {
            return Ok(Err(self.go_on(error)));
        }
        self.server.silence()?;
        // The next keeper may come at once, and needs the socket's name and the lock of the notes.
        (self.control, self.held) = (None, Held::default());
        self.state.on(Event::Left);
        Ok(Ok(()))
    }

    fn lend(&mut self) -> Result<(), ClientError> {
        self.held = self.server.tell(Kind::Lend, Kind::Lent, Instant::now() + STEP_DEADLINE)?.1;
        self.held.lock(Role::Keeper);
        Ok(())
    }

    /// The steps of a remount after which the old server can still go on.
    fn stop_for(&mut self, next: &mut Server) -> Result<(), ClientError> {
        next.ask(self.order(Kind::Prepare), &self.held, Kind::Prepared, Instant::now() + PREPARE_DEADLINE)?;
        let deadline = Instant::now() + STEP_DEADLINE;
        self.server.tell(Kind::Stop, Kind::Stopped, deadline)?;
        next.tell(Kind::Check, Kind::Checked, deadline).map(drop)
    }

    /// After a remount that has failed in time.
    fn go_on(&mut self, error: ClientError) -> ClientError {
        // If it has died, that is noticed next.
        let _ = self.server.channel.say(Word::new(Kind::Continue));
        if self.server.is_ending {
            self.let_go()
        } else {
            self.drop_needless()
        }
        error
    }
}

//! Spares: copies of the descriptors of the machine's mounts. The node driver holds them, so the mounts outlive their
//! pod. The keeper of the mounts sends each one every second, so a new driver soon has them too.
//!
//! Invariant: a driver that has promised to hold a spare does not end before a keeper has it, or its patience is over.
//!
//! Two releases speak this during an upgrade. A request is a line, `VERB KEY`:
//!
//! ```text
//! hold      a spare follows, and the answer is a line feed
//! promise   the same, and the mount's processes are about to end
//! give      the answer is the spare, if its keeper has ended
//! drop      the answer is a line feed
//! ```

use holdfast_common::error::ClientError;
use holdfast_fuse::keeper::remote::Spare;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const LOOKS_EVERY: Duration = Duration::from_millis(100);
const WORD_DEADLINE: Duration = Duration::from_secs(10);
const LINE_BYTES_MAX: u64 = 300;

fn socket(own_dir: &Path) -> PathBuf {
    own_dir.join("spares.sock")
}

/// The node driver, as the keeper of the mounts sees it. Each call fails if no driver runs.
#[derive(Clone, Debug)]
pub struct Holder(pub PathBuf);

impl Holder {
    pub fn runs(&self) -> bool {
        UnixStream::connect(socket(&self.0)).is_ok()
    }

    pub fn hold(&self, key: &str, spare: &Spare) -> io::Result<()> {
        self.send("hold", key, spare)
    }

    /// After this, the driver stays until the next keeper has the mount.
    pub(crate) fn promise(&self, key: &str, spare: &Spare) -> io::Result<()> {
        self.send("promise", key, spare)
    }

    /// The spare of a mount that waits for a keeper.
    pub(crate) fn orphan(&self, key: &str) -> Option<Spare> {
        Spare::receive(self.ask("give", key).ok()?).ok()
    }

    /// Without a keeper, the mount ends now.
    pub fn release(&self, key: &str) {
        let _ = self.ask("drop", key).and_then(|mut stream| stream.read_exact(&mut [0]));
    }

    fn send(&self, verb: &str, key: &str, spare: &Spare) -> io::Result<()> {
        let mut stream = self.ask(verb, key)?;
        spare.send(stream.try_clone()?)?;
        stream.read_exact(&mut [0])
    }

    fn ask(&self, verb: &str, key: &str) -> io::Result<UnixStream> {
        let mut stream = UnixStream::connect(socket(&self.0))?;
        stream.set_read_timeout(Some(WORD_DEADLINE))?;
        stream.write_all(format!("{verb} {key}\n").as_bytes()).map(|()| stream)
    }
}

#[derive(Debug)]
struct Kept {
    spare: Spare,
    /// Since when the mount has no keeper that serves it. One that fails to take over does not count.
    waits_since: Option<Instant>,
}

/// The node driver's side. None: it ends, and takes no more.
#[derive(Clone, Debug)]
pub struct Spares {
    all: Arc<Mutex<Option<HashMap<String, Kept>>>>,
    /// Programs wait so long for the next keeper. Then they get errors.
    patience: Duration,
}

impl Spares {
    /// Serves on threads of its own, because the driver's other work may wait for a mount.
    ///
    /// # Errors
    /// The socket cannot be made.
    pub fn serve(own_dir: &Path, patience: Duration) -> Result<Spares, ClientError> {
        let listener = crate::server::bind(&socket(own_dir))?;
        let spares = Spares { all: Arc::new(Mutex::new(Some(HashMap::new()))), patience };
        let (answers, looks) = (spares.clone(), spares.clone());
        std::thread::spawn(move || {
            loop {
                match listener.accept() {
                    Ok((stream, _)) => {
                        let spares = answers.clone();
                        // If the keeper gets no answer, it asks again.
                        std::thread::spawn(move || spares.answer(stream));
                    }
                    Err(_) => std::thread::sleep(LOOKS_EVERY),
                }
            }
        });
        std::thread::spawn(move || {
            while looks.with(|_| ()).is_some() {
                std::thread::sleep(LOOKS_EVERY);
            }
        });
        Ok(spares)
    }

    /// Whether this mount waits for a keeper.
    pub fn waits(&self, key: &str) -> bool {
        self.with(|all| all.get(key).is_some_and(|kept| kept.waits_since.is_some())).unwrap_or(false)
    }

    /// Drops all spares as soon as no mount depends on them.
    pub async fn close(&self) {
        let mut has_said = false;
        while !self.try_close() {
            if !std::mem::replace(&mut has_said, true) {
                tracing::info!("staying until the next pod of the mounts has taken them over");
            }
            tokio::time::sleep(LOOKS_EVERY).await;
        }
    }

    fn try_close(&self) -> bool {
        let mut all = self.all.lock();
        all.take_if(|all| {
            self.sweep(all);
            all.values().all(|kept| kept.waits_since.is_none())
        });
        all.is_none()
    }

    fn with<T>(&self, work: impl FnOnce(&mut HashMap<String, Kept>) -> T) -> Option<T> {
        self.all.lock().as_mut().map(|all| {
            self.sweep(all);
            work(all)
        })
    }

    fn sweep(&self, all: &mut HashMap<String, Kept>) {
        all.retain(|key, kept| {
            if !kept.spare.is_kept() {
                kept.waits_since.get_or_insert_with(Instant::now);
            }
            let is_late = kept.waits_since.is_some_and(|since| since.elapsed() > self.patience);
            if is_late {
                tracing::error!(mount = key, "no pod of the mounts has taken over in time: programs get errors now");
            }
            !is_late && !kept.spare.has_ended()
        });
    }

    fn answer(&self, mut stream: UnixStream) -> Option<()> {
        stream.set_read_timeout(Some(WORD_DEADLINE)).ok()?;
        // Byte by byte: a buffer would swallow the descriptors that follow.
        #[allow(clippy::unbuffered_bytes)]
        let bytes = (&stream).take(LINE_BYTES_MAX).bytes().map_while(Result::ok);
        let line = String::from_utf8(bytes.take_while(|byte| *byte != b'\n').collect()).ok()?;
        match line.split_once(' ')? {
            (verb @ ("hold" | "promise"), key) => {
                let spare = Spare::receive(stream.try_clone().ok()?).ok()?;
                let kept = Kept { spare, waits_since: (verb == "promise").then(Instant::now) };
                self.with(|all| all.insert(key.to_owned(), kept))?;
            }
            ("give", key) => {
                return self.with(|all| all.get(key).filter(|kept| !kept.spare.is_kept())?.spare.send(stream).ok())?;
            }
            ("drop", key) => drop(self.with(|all| all.remove(key))),
            _ => return None,
        }
        stream.write_all(b"\n").ok()
    }
}

//! Turns: one call at a time makes or deletes a volume or snapshot, and none deletes what another one copies.

use holdfast_daemon::process::task;
use parking_lot::Mutex;
use std::sync::Arc;
use tonic::Status;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Use {
    changes: String,
    reads: Option<String>,
}

#[derive(Default)]
pub struct Turns(Arc<Mutex<Vec<Use>>>);

/// Ends when it is dropped.
pub struct Turn {
    all: Arc<Mutex<Vec<Use>>>,
    changes: String,
}

impl Turns {
    /// Both are ids.
    ///
    /// # Errors
    /// ABORTED, after which Kubernetes asks again.
    pub fn take(&self, changes: &str, reads: Option<&str>) -> Result<Turn, Status> {
        let mut all = self.0.lock();
        let collides = |other: &&Use| {
            other.changes == changes || other.reads.as_deref() == Some(changes) || Some(&*other.changes) == reads
        };
        if let Some(other) = all.iter().find(collides) {
            return Err(Status::aborted(format!("work on {} is still under way", other.changes)));
        }
        all.push(Use { changes: changes.to_owned(), reads: reads.map(str::to_owned) });
        Ok(Turn { all: self.0.clone(), changes: changes.to_owned() })
    }
}

impl Turn {
    /// Does the work to its end, also if the caller gives up. Otherwise a clone that takes longer than the caller's
    /// timeout would begin anew for ever.
    pub async fn finish<T: Send + 'static>(
        self,
        work: impl Future<Output = Result<T, Status>> + Send + 'static,
    ) -> Result<T, Status> {
        let task = task::spawn(async move {
            let _turn = self;
            work.await
        });
        task.await.map_err(|error| Status::internal(error.to_string()))?
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.all.lock().retain(|other| other.changes != self.changes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn many_copy_one_source_and_nobody_deletes_it_meanwhile() {
        let turns = Turns::default();
        let copies = ["a", "b"].map(|copy| turns.take(copy, Some("source")).expect("is free"));
        assert!(turns.take("a", None).is_err() && turns.take("source", None).is_err());
        assert!(turns.take("c", Some("a")).is_err());
        drop(copies);
        assert!(turns.take("source", None).is_ok());
    }

    #[tokio::test]
    async fn work_goes_on_and_keeps_its_turn_after_its_caller_has_given_up() {
        let (turns, (go, waits)) = (Turns::default(), tokio::sync::oneshot::channel());
        let call = turns.take("a", None).expect("is free").finish(async { Ok(waits.await) });
        assert!(call.now_or_never().is_none());
        assert!(turns.take("a", None).is_err());
        go.send(()).expect("the work still waits");
        while turns.take("a", None).is_err() {
            tokio::task::yield_now().await;
        }
    }
}

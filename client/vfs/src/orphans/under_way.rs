//! Operations without a reply yet whose replies name an inode in use: a create opens one, a removal may orphan one. The
//! server's question about orphans may overtake such a reply, so its answer waits for these operations.

use parking_lot::Mutex;
use std::collections::BTreeSet;
use tokio::sync::Notify;

#[derive(Debug, Default)]
struct Tickets {
    next: u64,
    under_way: BTreeSet<u64>,
}

/// These operations of one mount.
#[derive(Debug, Default)]
pub struct UnderWay {
    tickets: Mutex<Tickets>,
    ended: Notify,
}

/// It also ends if its caller gives up. Otherwise no question would be answered again, and no space be freed.
#[must_use]
pub struct Ticket<'a> {
    of: &'a UnderWay,
    number: u64,
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.of.tickets.lock().under_way.remove(&self.number);
        self.of.ended.notify_waiters();
    }
}

impl UnderWay {
    /// An operation is about to be sent. Drop the ticket when the reply is here, and its inode is noted.
    pub fn begin(&self) -> Ticket<'_> {
        let mut tickets = self.tickets.lock();
        let ticket = tickets.next;
        tickets.next += 1;
        tickets.under_way.insert(ticket);
        Ticket { of: self, number: ticket }
    }

    /// Waits until all operations that are under way now have ended.
    pub(crate) async fn earlier_ended(&self) {
        let until = self.tickets.lock().next;
        loop {
            let mut ended = std::pin::pin!(self.ended.notified());
            // Registered first, so that no end is missed.
            ended.as_mut().enable();
            if self.tickets.lock().under_way.first().is_none_or(|first| *first >= until) {
                return;
            }
            ended.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[tokio::test]
    async fn a_question_waits_for_what_began_before_and_for_nothing_else() {
        let operations = Arc::new(UnderWay::default());
        let before = operations.begin();
        let ended = tokio::spawn({
            let operations = operations.clone();
            async move { operations.earlier_ended().await }
        });
        tokio::task::yield_now().await;
        assert!(!ended.is_finished());
        let _after = operations.begin();
        drop(before);
        assert!(ended.await.is_ok());
    }
}

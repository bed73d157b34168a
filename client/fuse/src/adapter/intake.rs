//! Bounds the copies of writes that wait for the buffers. Further requests stay in the kernel, where they cost nothing.

use holdfast_common::memory;
use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::time::Duration;

const BYTES_MAX: usize = 64 << 20;
/// Other requests wait behind the writes. So the bound is lifted while no write ends, as in an outage of the store.
const STANDSTILL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Intake {
    /// Bytes of the copies, and whether the writes stand still.
    state: Mutex<(usize, bool)>,
    ended: Condvar,
}

pub(super) struct Admitted(Arc<Intake>, usize);

impl Intake {
    /// Blocks the thread that reads requests.
    pub(super) fn admit(self: &Arc<Self>, len: usize) -> Admitted {
        let mut state = self.state.lock();
        while state.0 > memory::fitted_for_blocks(BYTES_MAX) && !state.1 {
            state.1 = self.ended.wait_for(&mut state, STANDSTILL).timed_out();
        }
        state.0 += len;
        Admitted(self.clone(), len)
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        *state = (state.0 - self.1, false);
        self.0.ended.notify_all();
    }
}

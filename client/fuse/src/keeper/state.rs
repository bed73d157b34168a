//! Pure: the life of a mount as its keeper sees it. Events go in, and decisions come out.
//!
//! Starting -> Serving <-> Replacing; each of them -> Ending; Serving -> Left

use holdfast_common::error::ClientError;
use holdfast_vfs::Device;
use std::time::{Duration, Instant};

/// The mount ends when so many servers in a row have not served for `LIFE_MIN`.
const SHORT_LIVES_MAX: u32 = 8;
const LIFE_MIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Starting,
    /// `takes_over`: another server follows if this one dies.
    Serving {
        since: Instant,
        device: Option<Device>,
        takes_over: bool,
    },
    /// The server has died, and no other one serves yet.
    Replacing,
    Ending {
        has_served: bool,
    },
    /// The mount waits for another keeper.
    Left,
}

#[derive(Debug)]
pub enum Event {
    Serves {
        at: Instant,
        device: Option<Device>,
        takes_over: bool,
    },
    /// A server with a new program or new options is about to serve.
    Remounted,
    /// A server has reported its result.
    Reported(Result<(), ClientError>),
    /// Nobody shall take the mount over any more.
    Ends,
    Left,
}

/// What follows the death of a server.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    Start,
    /// The last attempt. Unsaved data may be why servers die, as when it fills their memory. It would be lost with the
    /// mount anyway.
    StartWithoutData,
    GiveUp,
}

/// How a mount has ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    Reported(Result<(), ClientError>),
    Died,
    NeverServed,
}

#[derive(Debug, Default)]
pub struct State {
    phase: Phase,
    short_lives: u32,
    result: Option<Result<(), ClientError>>,
}

impl State {
    pub fn on(&mut self, event: Event) {
        match (event, self.phase) {
            (Event::Serves { at, device, takes_over }, _) => {
                (self.phase, self.result) = (Phase::Serving { since: at, device, takes_over }, None);
            }
            (Event::Remounted, _) => self.short_lives = 0,
            // The late answer to a step of a remount.
            (Event::Reported(Err(_)), Phase::Serving { .. }) => {}
            (Event::Reported(result), _) => self.result = Some(result),
            (Event::Ends, Phase::Ending { .. }) => {}
            (Event::Ends, phase) => self.phase = Phase::Ending { has_served: phase != Phase::Starting },
            (Event::Left, _) => self.phase = Phase::Left,
        }
    }

    /// A server has died or failed to start, and another one is wanted.
    pub fn replace(&mut self, now: Instant) -> Next {
        let has_served = matches!(self.phase, Phase::Serving { since, .. } if now - since >= LIFE_MIN);
        (self.phase, self.short_lives) = (Phase::Replacing, if has_served { 0 } else { self.short_lives + 1 });
        match SHORT_LIVES_MAX.saturating_sub(self.short_lives) {
            0 => Next::GiveUp,
            1 => Next::StartWithoutData,
            _ => Next::Start,
        }
    }

    /// Whether another server follows a death. If not, the keeper must not hold the mount's descriptors.
    pub fn takes_over(&self) -> bool {
        matches!(self.phase, Phase::Serving { takes_over: true, .. } | Phase::Replacing)
    }

    /// The device under whose name the keeper answers. That of a mount which ends may go to another mount.
    pub fn device(&self) -> Option<Device> {
        if let Phase::Serving { device, .. } = self.phase { device } else { None }
    }

    pub(crate) fn has_left(&self) -> bool {
        self.phase == Phase::Left
    }

    pub fn outcome(&mut self) -> Outcome {
        match (self.result.take(), self.phase) {
            (Some(result), _) => Outcome::Reported(result),
            (None, Phase::Starting | Phase::Ending { has_served: false }) => Outcome::NeverServed,
            (None, _) => Outcome::Died,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(events: impl IntoIterator<Item = Event>) -> State {
        let mut state = State::default();
        events.into_iter().for_each(|event| state.on(event));
        state
    }

    fn serves(at: Instant) -> Event {
        Event::Serves { at, device: Some(Device { major: 0, minor: 7 }), takes_over: true }
    }

    #[test]
    fn a_failure_is_the_result_unless_the_server_goes_on() {
        let (failure, now) = (|| Err(ClientError::Failed("no".into())), Instant::now());
        let fails = || Event::Reported(failure());
        assert_eq!(after([fails(), Event::Ends]).outcome(), Outcome::Reported(failure()));
        assert_eq!(after([serves(now), Event::Ends, fails()]).outcome(), Outcome::Reported(failure()));
        assert_eq!(after([serves(now), fails(), Event::Ends, Event::Ends]).outcome(), Outcome::Died);
        assert_eq!(after([Event::Ends, Event::Ends]).outcome(), Outcome::NeverServed);
    }

    #[test]
    fn only_a_mount_that_is_served_has_a_device_and_is_taken_over() {
        let (seen, now) = (|state: State| (state.device(), state.takes_over(), state.has_left()), Instant::now());
        assert_eq!(seen(after([])), (None, false, false));
        assert_eq!(seen(after([serves(now)])), (Some(Device { major: 0, minor: 7 }), true, false));
        assert_eq!(seen(after([serves(now), Event::Ends])), (None, false, false));
        assert_eq!(seen(after([serves(now), Event::Left])), (None, false, true));
        assert!(!after([Event::Serves { at: now, device: None, takes_over: false }]).takes_over());
    }

    #[test]
    fn servers_that_die_at_once_get_one_attempt_without_data_and_then_the_mount_ends() {
        let (mut state, now) = (State::default(), Instant::now());
        let mut live = |life: Duration| {
            state.on(serves(now));
            state.replace(now + life)
        };
        for life in [Duration::ZERO; 6].into_iter().chain([LIFE_MIN]).chain([Duration::ZERO; 6]) {
            assert_eq!(live(life), Next::Start);
        }
        assert_eq!([live(Duration::ZERO), live(Duration::ZERO)], [Next::StartWithoutData, Next::GiveUp]);
        state.on(Event::Remounted);
        assert_eq!(state.replace(now), Next::Start);
    }
}

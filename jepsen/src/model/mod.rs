//! Models: how the filesystem would behave if it did one operation at a time. Pure: no clocks, no files.

use crate::history::Operation;
use std::fmt::Debug;
use std::hash::Hash;

mod dead;
pub(crate) mod file;
pub mod register;
pub(crate) mod tree;
mod tree_call;
mod tree_state;

/// A sequential specification.
pub trait Model {
    /// An operation in the model's own terms, with the observed result.
    type Call: Debug;
    type State: Clone + Eq + Hash + Debug;

    /// # Errors
    /// Why the model cannot interpret the operation.
    fn call(&self, operation: &Operation) -> Result<Self::Call, String>;

    fn init(&self) -> Self::State;

    /// The state after `call`. None if the call cannot come next with the result that was observed.
    ///
    /// A call with an unknown outcome has no observed result. It returns None if it would not change the state, since
    /// it may as well never have happened.
    fn step(&self, state: &Self::State, call: &Self::Call) -> Option<Self::State>;

    /// Whether two calls with unknown outcome are interchangeable.
    fn are_twins(&self, _one: &Self::Call, _other: &Self::Call) -> bool {
        false
    }

    /// The state as text, for the description of an anomaly.
    fn describe(&self, state: &Self::State) -> String {
        format!("{state:?}")
    }
}

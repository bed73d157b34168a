//! Blocks that wait for their upload, and that only this machine has until then.
//!
//! | stage | holds a block | metadata names it | a crash |
//! |---|---|---|---|
//! | `memory` | with `--writeback`, while uploads keep up | after its upload | loses the write, and nothing else |
//! | `disk` | with `--stage-size`, once it is synced there | at once | leaves the upload to the next mount |

pub mod disk;
pub mod memory;

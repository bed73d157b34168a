//! The flag of commands that cannot tell a repetition from a mistyped name.

/// Whether a command needs the thing that it removes.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct GoneFlag {
    /// Succeed also if there is nothing of this name, as after an earlier run
    #[arg(long)]
    pub if_exists: bool,
}

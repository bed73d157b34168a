//! Writes man pages and shell completions from a program's command line.

use clap_complete::Shell;
use std::fs;
use std::io;
use std::path::Path;

/// Writes `man/*.1`, with a page for each subcommand, and `completions/`, with the file names that shells expect.
///
/// # Errors
/// The directory cannot be written to.
pub fn write(mut program: clap::Command, dir: &Path) -> io::Result<()> {
    let (pages, completions) = (dir.join("man"), dir.join("completions"));
    fs::create_dir_all(&pages)?;
    fs::create_dir_all(&completions)?;
    let name = program.get_name().to_owned();
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        clap_complete::generate_to(shell, &mut program, &name, &completions)?;
    }
    clap_mangen::generate_to(program, &pages)
}

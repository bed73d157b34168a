//! Starts `holdfast`. `cargo test` builds a program only for the integration tests of its own package. Without
//! this file, the tests of other packages would run a stale one.

use std::process::Command;

#[test]
fn the_program_prints_the_version_of_its_package() {
    let output = Command::new(env!("CARGO_BIN_EXE_holdfast")).arg("--version").output().expect("holdfast starts");
    assert!(String::from_utf8_lossy(&output.stdout).contains(env!("CARGO_PKG_VERSION")), "{output:?}");
}

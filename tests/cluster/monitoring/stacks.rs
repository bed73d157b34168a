//! What the harness records of a hang.

use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::{shared, stacks};
use std::fs;
use std::process::Command;

#[test]
fn a_hang_leaves_the_stacks_of_a_mount_and_its_waiting_requests() {
    let mount = Mount::start(&shared::cluster().format("hanging"));
    let server = mount.pid().expect("a process");
    let has = |pid: u32, file: &str, text: &str| {
        fs::read_to_string(format!("/proc/{pid}/{file}")).ok()?.contains(text).then_some(())
    };
    process::signal(server, libc::SIGSTOP);
    wait_for("the server to stop", || has(server, "stat", ") T "));
    let mut mkdir = Command::new("mkdir");
    mkdir.arg(mount.path("d"));
    let mut mkdir = process::spawn(mkdir).expect("starts");
    wait_for("the call to wait", || has(mkdir.id(), "stack", "fuse_"));
    let text = fs::read_to_string(stacks::record()).expect("reads");
    process::signal(server, libc::SIGCONT);
    mkdir.wait().expect("ends");
    let mut requests = text.lines().filter(|line| line.ends_with(mount.dir.to_str().unwrap()));
    assert!(requests.any(|line| line.starts_with("requests: ") && !line.starts_with("requests: 0")), "{text}");
    assert!(text.contains(&format!("process {server}:")) && text.contains("fuse_") && text.contains("tokio"), "{text}");
    fs::remove_file(stacks::record()).expect("removes");
}

//! Services work although the program that starts them has blocked or ignored all signals.

use holdfast_tests::cluster::{Cluster, Shape};
use holdfast_tests::mount::Mount;
use holdfast_tests::{process, shared};
use serde_json::Value;
use std::process::Command;

const SETTINGS: [&str; 2] = ["--block-signal", "--ignore-signal"];

fn with(setting: &str, command: &Command) -> Command {
    process::below(&["env", setting], command)
}

#[test]
fn a_mount_is_remounted_reloaded_and_stopped() {
    for setting in SETTINGS {
        let mount = Mount::start_as(&shared::meta(), &[], |mount| with(setting, &mount));
        mount.remount(&[]).ok(setting);
        let keeper = mount.keeper_pid();
        for (signal, line) in [(libc::SIGHUP, "SIGHUP: opened"), (libc::SIGTERM, "clean=true")] {
            process::signal(keeper, signal);
            process::wait_for(line, || mount.log_text().contains(line).then_some(()));
        }
    }
}

#[test]
fn a_node_and_upkeep_are_stopped() {
    for setting in SETTINGS {
        let cluster = Cluster::prepare(Shape { node_count: 1, ..Shape::without_sync() });
        cluster.launch(1, with(setting, &cluster.command(1)));
        cluster.wait_ready();
        let meta = cluster.format("v");
        let mut upkeep = process::command("holdfast");
        upkeep.args(["upkeep", &meta]);
        let mut upkeep = process::spawn(with(setting, &upkeep)).unwrap();
        let status = || serde_json::from_str::<Value>(&cluster.holdfast(&["status", &meta]).stdout).ok();
        process::wait_for("upkeep to begin", || status()?["upkeep"]["runner"].as_str().map(drop));
        process::signal(upkeep.id(), libc::SIGTERM);
        process::wait_for("the end of upkeep", || upkeep.try_wait().unwrap());
        assert_eq!(cluster.terminate(1), Some(0), "{setting}");
    }
}

//! The suites of the gate, each as one test, so that they share a queue with all other tests. The scripts in this
//! folder do the work. The soak runs them at full size.

mod deploy_tools;
mod isolation;

use holdfast_tests::process;
use std::path::Path;
use std::process::Command;

/// Runs a shell command in the root of the repository.
fn run(line: &str) {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace");
    let mut shell = Command::new("bash");
    shell.args(["-c", line]).current_dir(repository).env("HOLDFAST_BIN_DIR", process::bin_dir());
    let status = shell.status().expect("bash runs");
    assert!(status.success(), "{status}: {line}");
}

/// `make test` runs the same tests without that option.
#[test]
fn posix_with_writeback() {
    run(r#"HOLDFAST_NODES=3 MOUNT_OPTIONS=writeback "$HOLDFAST_BIN_DIR/posix-tests" --test-threads=1 mount::"#);
}

/// Some faults of each family.
#[test]
fn jepsen() {
    let faults = "kill-leader,kill-all,wipe,members,power-torn,partition-leader,loss,clock-jump,client-kill,\
                  store-replies-lost";
    let workloads = "tree,register,cached,append,log,lock,set,token,once,close-to-open,file,bytes,times,manifest,\
                     ahead,unlinked";
    run(&format!(r#""$HOLDFAST_BIN_DIR/jepsen" run --seed 1 --time 60 --nemesis {faults} --workload {workloads}"#));
}

/// Processes on three mounts change one mapped file: without faults, and then with those that hit a mount's pages.
#[test]
fn jepsen_mappings() {
    let jepsen = r#""$HOLDFAST_BIN_DIR/jepsen" run --workload mapped-records,mapped-rows --mounts 3"#;
    run(&format!("{jepsen} --seed 1 --time 20"));
    let faults = "kill-leader,store-replies-lost,client-remount,client-pause,client-kill";
    run(&format!("{jepsen} --seed 2 --time 0 --nemesis {faults}"));
}

/// Each fault outlasts the session lease and the retries of the store. The soak outlasts the timers without a setting.
#[test]
fn jepsen_outages() {
    let faults = "store-down,kill-majority,client-pause,partition-client,slow-link";
    let times = "--time 0 --fault-time 12 --retry-deadline-ms 2000";
    run(&format!(r#""$HOLDFAST_BIN_DIR/jepsen" run --seed 1 --workload shell --nemesis {faults} {times}"#));
}

#[test]
fn outages() {
    run("RETRY_DEADLINE_MS=2000 tests/suites/outages.sh 10 store quorum");
}

/// Both runs use the same directory.
#[test]
fn pjdfstest() {
    run("tests/suites/pjdfstest.sh plain");
    run("MOUNT_OPTIONS=writeback tests/suites/pjdfstest.sh plain");
}

#[test]
fn fsx() {
    run("FSX_OPS=4000 tests/suites/fsx.sh");
}

/// One seed for each mode of a mount.
#[test]
fn durability() {
    run("HOLDFAST_SEED=0 HOLDFAST_SEEDS=6 tests/suites/durability.sh");
}

#[test]
fn realwork() {
    let sizes = "BIG_FILE_MIB=150 SQLITE_KILLS=3 SQLITE_ROUNDS=5 GIT_COMMITS=3 GIT_FOLDER=metad";
    run(&format!("{sizes} tests/suites/realwork.sh git sqlite bigfile tar vim mmap flock"));
}

#[test]
fn tokens() {
    run("FSX_OPS=1000 tests/suites/tokens.sh");
}

#[test]
fn stored_data_of_earlier_releases() {
    run("tests/suites/stored.sh");
}

#[test]
fn machines() {
    run("tests/suites/machines.sh short");
}

#[test]
fn machines_by_init() {
    run("MACHINES_SET=init tests/suites/machines.sh init");
}

/// The soak runs all pages.
#[test]
fn examples_of_the_manual() {
    run("MACHINES_SET=manual DNS_DELAY=0 tests/suites/machines.sh manual --sample");
}

#[test]
fn rendered_manual() {
    run("tests/suites/rendered.py");
}

/// A few of the judge's steps. The soak draws all of them.
#[test]
fn operator_judge() {
    let steps = "revoke backup_key emptied_bucket disabled_unit curious_user proxy";
    run(&format!("MACHINES_SET=judge DNS_DELAY=0 HOLDFAST_SEED=1 STEPS='{steps}' tests/suites/machines.sh judge"));
}

#[test]
fn python_package() {
    run("TIMEOUT=600 tests/suites/python.sh");
}

#[test]
fn real_stores() {
    run("tests/suites/stores.sh short");
}

#[test]
fn demo() {
    run("tests/suites/demo.sh");
}

//! Checks the files in deploy/ with the tools that read them: systemd finds nothing wrong in the units, and Prometheus
//! fires the alerts when it should. Both must be installed.

use holdfast_tests::process;
use std::path::{Path, PathBuf};
use std::process::Command;

fn deploy() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("deploy")
}

#[test]
fn systemd_finds_nothing_wrong_in_the_units() {
    let version = Command::new("systemd-analyze").arg("--version").output().expect("systemd-analyze: install systemd");
    assert!(version.status.success());
    let dir = process::scratch_dir("units");
    let bin = process::bin_dir().to_string_lossy().into_owned();
    let services = ["metad.service", "holdfast@.service", "holdfast-gateway@.service", "holdfast-webdav@.service"];
    for name in services.into_iter().chain([
        "holdfast-cache@.service",
        "holdfast-doctor.service",
        "holdfast-doctor.timer",
        "holdfast-proxy@.service",
        "holdfast-upkeep.service",
    ]) {
        let unit = std::fs::read_to_string(deploy().join("systemd").join(name)).expect("unit");
        // systemd-analyze needs existing programs. The package installs them in /usr/bin.
        std::fs::write(
            dir.join(name),
            unit.replace("/usr/bin/metad", &format!("{bin}/metad"))
                .replace("/usr/bin/holdfast", &format!("{bin}/holdfast")),
        )
        .expect("copy of a unit");
        let said = Command::new("systemd-analyze").arg("verify").arg(dir.join(name)).output().expect("systemd-analyze");
        let complaints = String::from_utf8_lossy(&said.stderr).into_owned();
        // systemd-analyze also complains about other units of this machine. Only ours count.
        let ours: Vec<_> =
            complaints.lines().filter(|line| line.contains("metad") || line.contains("holdfast")).collect();
        assert!(ours.is_empty(), "{name}: {ours:?}");
    }
}

#[test]
fn each_alert_fires_by_its_cause_and_not_before() {
    let rules = deploy().join("monitoring/holdfast.rules.test.yml");
    let checked = Command::new("promtool").args(["test", "rules"]).arg(rules).output();
    let checked = checked.expect("promtool: install prometheus");
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&[checked.stdout, checked.stderr].concat()));
}

#[test]
fn the_metad_unit_is_hardened() {
    let Ok(unit) = std::fs::read_to_string(deploy().join("systemd/metad.service")) else { panic!("no unit") };
    for line in
        ["Type=notify", "WatchdogSec=", "Restart=", "User=holdfast", "StateDirectory=holdfast", "NoNewPrivileges=yes"]
    {
        assert!(unit.contains(line), "metad.service lacks {line}");
    }
    assert_confined("metad.service");
}

#[test]
fn the_proxy_unit_is_confined_like_that_of_metad() {
    assert_confined("holdfast-proxy@.service");
}

fn assert_confined(unit: &str) {
    let checked = Command::new("systemd-analyze")
        .args(["security", "--offline=true", "--threshold=30"])
        .arg(deploy().join("systemd").join(unit))
        .output()
        .expect("systemd-analyze: install systemd");
    let verdict = String::from_utf8_lossy(&checked.stdout).lines().last().unwrap_or_default().to_string();
    assert!(checked.status.success(), "{verdict}");
}

#[test]
fn the_package_adds_its_type_to_updatedb_once_and_removes_only_what_it_has_added() {
    let file = process::scratch_dir("updatedb").join("updatedb.conf");
    let after = |action: &str, text: &str| {
        std::fs::write(&file, text).expect("writes");
        let mut script = Command::new(deploy().join("config/updatedb.sh"));
        script.arg(action).arg(&file);
        process::run(script).ok(action);
        std::fs::read_to_string(&file).expect("reads")
    };
    for original in ["# PRUNEFS=\"x\"\nPRUNEFS=\"nfs afs\"\n", "PRUNEFS = \"nfs afs\"\nPRUNEPATHS = \"/tmp\"\n"] {
        let added = after("add", original);
        assert!(added.contains("\"fuse.holdfast nfs afs\"\n"), "{added}");
        assert_eq!(after("add", &added), added);
        assert_eq!(after("remove", &added), original);
        let opted_out = added.replace("fuse.holdfast ", "");
        assert_eq!(after("add", &opted_out), opted_out);
    }
    let by_administrator = "PRUNEFS=\"nfs fuse.holdfast\"\n";
    assert_eq!(after("add", by_administrator), by_administrator);
    assert_eq!(after("remove", by_administrator), by_administrator);
}

//! An installation enforces grants from its start, and an invited client gets only those that it needs.

use super::Home;
use super::invitations::{block_on, with_cluster};
use holdfast_admin::machines;
use holdfast_proto::pb::MachineChange;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::wait_for;
use serde_json::Value;
use std::fs;

impl Home {
    /// Lines "client volume subdir read_only".
    fn grants(&self) -> Vec<String> {
        let listed: Value =
            serde_json::from_str(&self.command(&["access", "list", "--json"]).ok("list").stdout).unwrap();
        let line =
            |grant: &Value| ["client", "volume", "subdir", "read_only"].map(|key| grant[key].to_string()).join(" ");
        listed["grants"].as_array().unwrap().iter().map(|grant| line(grant).replace('"', "")).collect()
    }

    fn mount(&self, volume: &str) -> Mount {
        let meta = format!("holdfast://{}/{volume}", self.config("client").nodes.join(","));
        let [ca, cert, key] =
            ["ca.pem", "client.pem", "client.key"].map(|name| self.dir.join(name).display().to_string());
        Mount::start_with(&meta, &["--tls-ca", &ca, "--tls-cert", &cert, "--tls-key", &key])
    }

    /// The cluster's part of `holdfast leave`.
    fn give_up_key(&self) {
        block_on(machines::change(&self.config("client"), machines::own_op(MachineChange::Leave))).unwrap();
    }

    /// The command of a finding of doctor, or its remedy. None: there is no such finding.
    fn remedy_of(&self, kind: &str) -> Option<String> {
        let report: Value = serde_json::from_str(&self.command(&["doctor", "--json"]).stdout).unwrap();
        let finding = report["findings"].as_array().unwrap().iter().find(|finding| finding["kind"] == kind)?;
        Some(finding["command"].as_str().or(finding["remedy"].as_str())?.to_owned())
    }
}

#[test]
fn an_invited_client_uses_its_volume_and_administers_nothing() {
    with_cluster(|home, guest| {
        home.command(&["format", "payroll", "--bucket", "./bucket"]).ok("format");
        guest.join(&home.invite("laptop", &[])).unwrap();
        fs::write(guest.mount("data").path("file"), "text").unwrap();
        guest.command(&["status", "payroll"]).refused(1, "no access");
        guest.command(&["config", "data", "--trash-days", "0"]).refused(1, "no administrator");
        assert_eq!(guest.command(&["destroy", "payroll", "--confirm", "payroll"]).code, Some(1));
        home.command(&["status", "payroll"]).ok("the volume is still there");
    });
}

#[test]
fn an_invitation_limits_its_client_and_a_further_one_keeps_the_limits() {
    with_cluster(|home, guest| {
        home.command(&["format", "payroll", "--bucket", "./bucket"]).ok("format");
        fs::create_dir(home.path("reports")).unwrap();
        fs::write(home.path("reports/may"), "text").unwrap();
        home.command(&["invite", "--client", "viewer", "--volume", "dtaa"]).refused(1, "no volume \"dtaa\"");
        home.command(&["invite", "--client", "viewer", "--subdir", "/typo"]).refused(1, "is no directory");
        home.invite("viewer", &["--subdir", "/reports", "--read-only"]);
        home.invite("clerk", &["--volume", "payroll"]);
        home.invite("clerk", &[]);
        guest.join(&home.invite("viewer", &[])).unwrap();
        assert_eq!(home.grants(), ["clerk payroll null false", "viewer data /reports true"]);
        let mount = guest.mount("data");
        assert_eq!(fs::read_to_string(mount.path("may")).unwrap(), "text");
        assert_eq!(fs::write(mount.path("june"), "text").unwrap_err().raw_os_error(), Some(libc::EROFS));
    });
}

#[test]
fn grants_end_with_the_last_machine_of_their_name() {
    with_cluster(|home, old| {
        let new = home.beside("new");
        for machine in [old, &new] {
            machine.join(&home.invite("laptop", &[])).unwrap();
        }
        old.give_up_key();
        wait_for("the revocation", || home.command(&["cert", "list"]).stdout.contains("revoked").then_some(()));
        new.command(&["status", "data"]).ok("the successor keeps its key and its grant");
        new.give_up_key();
        home.invite("desk", &[]);
        home.invite("desk", &["--revoke"]);
        assert_eq!(home.grants(), [""; 0]);
    });
}

#[test]
fn the_command_of_doctor_enforces_grants_and_locks_no_client_out() {
    with_cluster(|home, guest| {
        home.command(&["format", "payroll", "--bucket", "./bucket"]).ok("format");
        home.command(&["access", "open"]).ok("open");
        home.command(&["invite", "--client", "viewer", "--read-only"]).refused(1, "does not enforce grants");
        guest.join(&home.invite("busy", &[])).unwrap();
        home.beside("off").join(&home.invite("off", &[])).unwrap();
        for name in ["busy", "off"] {
            home.command(&["access", "revoke", "--all", name]).ok("as an invitation of 0.8");
        }
        let mount = guest.mount("payroll");

        let command = home.remedy_of("grants-not-enforced").unwrap();
        home.command(&command.split(' ').skip(1).collect::<Vec<_>>()).ok(&command);
        assert_eq!(home.remedy_of("grants-not-enforced"), None);
        assert_eq!(home.grants(), ["busy payroll null false", "off data null false", "off payroll null false"]);
        fs::write(mount.path("file"), "text").unwrap();
    });
}

#[test]
fn doctor_reports_a_mount_without_a_grant() {
    with_cluster(|home, guest| {
        guest.join(&home.invite("laptop", &[])).unwrap();
        let mount = guest.mount("data");
        home.command(&["access", "revoke", "data", "laptop"]).ok("revoke");
        let is_refused = |error: &std::io::Error| error.raw_os_error() == Some(libc::EACCES);
        wait_for("a refusal", || fs::write(mount.path("file"), "text").err().filter(is_refused));
        assert!(guest.remedy_of("mount-refused").unwrap().contains("access grant"));
        home.command(&["access", "grant", "data", "laptop"]).ok("grant");
        wait_for("its end", || guest.remedy_of("mount-refused").is_none().then_some(()));
    });
}

#[test]
fn doctor_reports_a_proxy_without_a_grant() {
    let home = Home::new();
    home.running(&["--proxy"], || {
        assert_eq!(home.remedy_of("proxy-refused"), None);
        home.command(&["access", "revoke", "data", "proxy@127.0.0.1"]).ok("revoke");
        assert!(home.remedy_of("proxy-refused").unwrap().contains("access grant data proxy@127.0.0.1"));
    });
}

//! Invitations of a real cluster. `holdfast join` needs systemd, so its work is called directly, and mounts nothing.

use super::Home;
use holdfast_admin::authority::{self, Authority};
use holdfast_admin::install::{Attach, Invitation, Join, Layout, Service, Services, join};
use holdfast_admin::machines;
use holdfast_admin::operator::Unattended;
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::certificate::{self, Identity};
use holdfast_meta::config::MetaConfig;
use holdfast_meta::renewal;
use holdfast_tests::process::wait_for;
use std::fs;
use std::process::Command;

/// In the test's own network.
const ADDRESS: &str = "192.0.2.1";

struct NoServices;

impl Services for NoServices {
    fn start(&mut self, service: &Service) -> Result<(), ClientError> {
        panic!("{service:?} is started")
    }
    fn stop(&mut self, service: &Service) -> Result<(), ClientError> {
        panic!("{service:?} is stopped")
    }
    fn check(&mut self, _: &Service) -> Result<(), ClientError> {
        Ok(())
    }
    fn log_of(&self, _: &Service) -> String {
        String::new()
    }
    fn is_mounted(&self, _: &str) -> bool {
        false
    }
}

pub(super) fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

fn reachable_home() -> Home {
    let home = Home::new();
    assert!(Command::new("ip").args(["address", "add", ADDRESS, "dev", "lo"]).status().expect("ip runs").success());
    home
}

/// `work` gets the first machine, and an empty one.
pub(super) fn with_cluster(work: impl FnOnce(&Home, &Home)) {
    let home = reachable_home();
    home.running(&["--bucket", "./bucket", "--advertise", ADDRESS], || work(&home, &home.beside("guest")));
}

impl Home {
    pub(super) fn invite(&self, name: &str, flags: &[&str]) -> String {
        self.command(&[&["invite", "--client", name], flags].concat()).ok("invite").stdout
    }

    pub(super) fn join(&self, text: &str) -> Result<(), String> {
        let invitation = Invitation::parse(text)?;
        let layout = Layout::below(&self.dir).unwrap();
        let options = Join { volumes: Attach { without_mount: true, ..Attach::default() }, any_address: false };
        let joined = block_on(join(&layout, &invitation, options, &mut NoServices, &Unattended));
        joined.map_err(|error| error.to_string())
    }

    /// Other commands would retry for ten seconds.
    fn assert_revoked(&self) {
        let status = self.command(&["cluster", "status"]);
        let said = status.stdout + &status.stderr;
        assert!(said.contains("refuses the certificate of this client: it is revoked"), "{said}");
    }

    /// `stem`: of the machine's certificate and key.
    pub(super) fn config(&self, stem: &str) -> MetaConfig {
        let [ca, cert, key] =
            ["ca.pem".to_owned(), format!("{stem}.pem"), format!("{stem}.key")].map(|name| self.dir.join(name));
        let settings = fs::read_to_string(self.dir.join("client.env")).unwrap();
        let nodes = settings.lines().find_map(|line| line.strip_prefix("HOLDFAST_CLUSTER=")).unwrap();
        let url = format!("holdfast://{}", nodes.trim_matches('"')).parse().unwrap();
        MetaConfig::new(&url, Some(renewal::load(&ca, &cert, &key).unwrap()))
    }

    fn authority(&self) -> Authority {
        Authority { dir: self.dir.join("setup/authority") }
    }

    /// Makes the authority a copy from before the invitation.
    fn forget(&self, name: &str) {
        for kind in ["key", "pem"] {
            fs::remove_file(self.authority().dir.join(format!("{name}.{kind}"))).unwrap();
        }
    }

    /// Gives the guest a certificate that lasts a hundred days, and does not tell the cluster.
    fn issue_by_hand(&self, name: &str, guest: &Home) {
        let issued = self.authority().issue(&Identity::parse(&format!("client/{name}")).unwrap(), &[], 100).unwrap();
        fs::copy(issued.with_extension("key"), guest.dir.join("client.key")).unwrap();
        fs::copy(issued, guest.dir.join("client.pem")).unwrap();
    }
}

#[test]
fn an_old_copy_of_the_authority_revokes_all_keys_of_a_name() {
    with_cluster(|home, guest| {
        let other = home.beside("other");
        for machine in [guest, guest, &other] {
            machine.join(&home.invite("laptop", &[])).unwrap();
            home.forget("laptop");
        }
        home.issue_by_hand("laptop", &other);
        home.forget("laptop");
        home.command(&["invite", "--client", "lpatop", "--revoke"]).refused(1, "nothing was revoked");
        home.invite("laptop", &["--revoke"]);
        guest.assert_revoked();

        guest.join(&home.invite("laptop", &[])).unwrap();
        guest.command(&["volumes"]).ok("a later invitation");
        other.assert_revoked();
        home.command(&["cert", "revoke", "other/client.pem", "--undo"]).ok("undo");
        other.command(&["volumes"]).ok("accepted again");
    });
}

#[test]
fn a_restored_cluster_refuses_revoked_names_and_unused_invitations() {
    let home = reachable_home();
    let guest = home.beside("guest");
    home.running(&["--bucket", "./bucket", "--advertise", ADDRESS], || {
        home.invite("laptop", &["--revoke", "--force"]);
        guest.join(&home.invite("laptop", &[])).unwrap();
        home.invite("desk", &[]);
    });
    fs::remove_dir_all(home.dir.join("metadata")).unwrap();
    home.running(&super::RESTORE, || {
        guest.command(&["volumes"]).ok("invited after the revocation");
        home.forget("laptop");
        home.issue_by_hand("laptop", &guest);
        guest.assert_revoked();
        assert!(
            home.command(&["cert", "list"])
                .stdout
                .lines()
                .any(|line| line.contains("desk") && line.contains("revoked"))
        );
    });
}

#[test]
fn a_new_machine_with_a_copy_of_the_authority_does_not_take_the_key_of_the_lost_one() {
    let home = Home::new();
    home.running(&["--bucket", "./bucket"], || {});
    let new = home.beside("new");
    fs::create_dir(&new.dir).unwrap();
    fs::rename(home.dir.join("setup"), new.dir.join("setup")).unwrap();
    new.running(&super::RESTORE, || {});
    let is_same = |file: &str| fs::read(home.dir.join(file)).unwrap() == fs::read(new.dir.join(file)).unwrap();
    assert!(is_same("ca.pem") && !is_same("node.key"));
}

#[test]
fn the_cluster_revokes_an_invitation_that_nobody_has_used() {
    with_cluster(|home, guest| {
        let invitation = home.invite("laptop", &["--expires", "1s"]);
        wait_for("the expiry", || home.command(&["cert", "list"]).stdout.contains("revoked").then_some(()));
        let why = guest.join(&invitation).unwrap_err();
        assert!(why.contains("revoked") && why.contains("has expired"), "{why}");
        assert!(!guest.dir.exists());
        guest.join(&home.invite("laptop", &[])).unwrap();
    });
}

#[test]
fn a_machine_that_joins_again_revokes_its_old_key() {
    with_cluster(|home, guest| {
        guest.join(&home.invite("laptop", &[])).unwrap();
        guest.join(&home.invite("laptop", &[])).unwrap();
        wait_for("the revocation", || home.command(&["cert", "list"]).stdout.contains("revoked").then_some(()));
        guest.command(&["status", "data"]).ok("the new key, with the grant");
    });
}

#[test]
fn the_cluster_knows_the_key_of_the_first_node() {
    let home = Home::new();
    home.running(&[], || {
        let key_id = certificate::key_id(&authority::read(&home.dir.join("node.pem")).unwrap()).unwrap();
        let recorded = block_on(machines::get(&home.config("node"), "node/127.0.0.1")).unwrap();
        assert_eq!(recorded.keys.iter().map(|key| (&key.key_id, key.expires)).collect::<Vec<_>>(), [(&key_id, 0)]);
    });
}

#[test]
fn renew_covers_the_certificates_of_units() {
    let home = Home::new();
    home.running(&["--proxy"], || {
        let file = home.authority().issue(&Identity::parse("client/proxy@127.0.0.1").unwrap(), &[], 20).unwrap();
        let ends = |file| certificate::ends(&authority::read(file).unwrap());
        let other = Authority { dir: holdfast_tests::process::scratch_dir("authority") };
        other.found(30).unwrap();
        let foreign = other.issue(&Identity::parse("admin/stranger").unwrap(), &[], 20).unwrap();
        let copy = home.dir.join("cache.pem");
        fs::copy(&foreign, &copy).unwrap();
        home.command(&["renew"]).ok("renew");
        assert!(ends(&file) >= ends(&home.dir.join("node.pem")));
        assert_eq!(fs::read(copy).unwrap(), fs::read(foreign).unwrap());
    });
}

#[test]
fn an_invitation_survives_mail_and_serves_only_its_own_machine() {
    with_cluster(|home, guest| {
        let of_node = home.command(&["invite", "192.0.2.2"]).ok("invite").stdout;
        assert!(guest.join(&of_node).unwrap_err().contains("no address of this machine"));
        assert!(!guest.dir.exists());

        let text = home.invite("laptop", &[]);
        assert!(text.lines().all(|line| line.len() <= 64));
        assert!(guest.join(&[&text[..60], &text[61..]].concat()).unwrap_err().contains("damaged"));
        assert!(guest.join(&format!("{text}{of_node}")).unwrap_err().contains("several"));
        for form in [text.replace('\n', "\r\n> "), text.replace('\n', " ")] {
            guest.join(&format!("Hello,\n```\n{form}```\n-- \nAnn")).unwrap();
        }
    });
}

#[test]
fn only_an_invited_key_is_renewed_through_the_cluster() {
    with_cluster(|home, guest| {
        guest.join(&home.invite("laptop", &[])).unwrap();
        let ends = || certificate::ends(&authority::read(&guest.dir.join("client.pem")).unwrap());
        let usual = ends();
        home.issue_by_hand("laptop", guest);
        home.forget("laptop");
        assert!(ends() < usual);
        guest.command(&["renew"]).ok("renew");
        assert!(ends() >= usual);
        guest.command(&["invite", "--client", "other", "--revoke", "--force"]).refused(1, "no administrator");

        home.issue_by_hand("laptop", guest);
        guest.command(&["renew"]).refused(1, "invite this machine again");
    });
}

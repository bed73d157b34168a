//! Clients that run for long take renewed certificates and new keys of the store, without a signal.

use super::Site;
use holdfast_tests::ports;
use holdfast_volume::layers::{Purpose, Setup};
use holdfast_volume::{Options, Volume};

#[test]
fn every_program_outlasts_the_authority_and_the_keys_that_it_has_started_with() {
    let mut site = Site::start(1);
    site.sh("holdfast config vol --keep-changes 1d
        holdfast cert client client --days 3 --dir holdfast-setup/authority
        cp holdfast-setup/authority/client.pem client");
    let dav = format!("127.0.0.1:{}", ports::free_port());
    site.run("dav", "client", &format!("WEBDAV_USER=user WEBDAV_PASSWORD=password1 holdfast webdav vol {dav}"));
    site.run("backup", "admin", "holdfast backup vol --follow");
    site.run("watch", "client", "holdfast watch vol /");
    site.start_member();
    let mount = site.mount("client", &["--writeback"]);
    let [ca, cert, key] = ["ca.pem", "client.pem", "client.key"].map(|name| site.dir.join("client").join(name));
    let url = format!("holdfast://{}/vol", site.addrs[0]);
    let options = Options::new(&url).and_then(|options| options.tls(&ca, &cert, &key)).expect("options");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let library = runtime.block_on(Volume::open(options.clone())).expect("opens");
    // As the controller for Kubernetes, it follows no settings, and learns of new keys from a refusal.
    let config = site.config("client");
    let jobs = runtime.block_on(Volume::open(Setup::new(config, "vol", "jobs", Purpose::Jobs).into())).expect("opens");
    site.sh("soon grep -q following backup.log; soon warns 'the certificate of client/client at 127.0.0.1 ends on'
        loaded() { (($(grep -c 'loaded renewed' n1.log) > $1)); }
        renew() {
          local before; before=$(grep -c 'loaded renewed' n1.log || true); holdfast setup $N1
          for name in client admin cache; do cp holdfast-setup/$name/*.pem $name; done
          cp holdfast-setup/$N1/*.pem n1; soon loaded $before
        }
        holdfast cert authority --dir new; cat new/ca.pem >>holdfast-setup/authority/ca.pem; renew
        soon warns_not 'ends on'
        for kind in key pem; do mv new/ca.$kind holdfast-setup/authority; renew; cp data client/mnt/$kind; done");
    site.sh(": >backup.log");
    site.start_node(1);
    site.sh(&format!(
        "soon grep -q following backup.log
        touch keys/NEW; AWS_ACCESS_KEY_ID=NEW holdfast config vol --update-credentials
        rm keys/OLD
        backed_up() {{ find s3 -name 'changes-*' -newer keys | grep changes; }}
        cp data client/mnt/later; sync client/mnt/later; curl -fsu user:password1 -T data {dav}/put
        soon grep -q later watch.log; soon grep -q 'new credentials' member.log
        soon backed_up; fails 1 grep 'object store' backup.log"
    ));
    runtime.block_on(async {
        let data = std::fs::read(site.dir.join("data")).expect("reads");
        assert!(!jobs.layers().stores.blocks.bucket.objects().list("").await.expect("lists").is_empty());
        assert_eq!(library.read("/put").await.expect("reads"), data);
        assert_eq!(Volume::open(options).await.expect("opens").read("/later").await.expect("reads"), data);
    });
    site.sh("rm client/*.pem");
    mount.remount(&[]).ok("the keeper has the renewed files");
    site.sh("cmp data client/mnt/put");
}

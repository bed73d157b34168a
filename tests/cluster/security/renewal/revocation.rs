//! `holdfast cert revoke` shuts one certificate out of all nodes and cache members, and nobody else.

use super::Site;
use holdfast_blocks::group::{Group, GroupConfig, Request, Verb};
use holdfast_blocks::keys::BlockName;
use holdfast_group::Reader;
use holdfast_meta::MetaClient;
use holdfast_tests::process::wait_for;
use std::sync::Arc;

#[test]
fn a_revoked_certificate_is_refused_everywhere_until_its_machine_has_a_new_key() {
    let mut site = Site::start(3);
    site.sh("holdfast setup $N1 $N2 $N3 --client laptop --admin ann; copy laptop laptop; copy ann ann
        holdfast access grant vol laptop");
    let (_other, laptop) = (site.mount("client", &[]), site.mount("laptop", &[]));
    site.run("backup", "ann", "holdfast backup vol --follow");
    site.sh("soon grep -q following backup.log
        fails 1 holdfast cert revoke admin/admin.pem; says 'another administrator'
        fails 1 holdfast cert revoke n2/node.pem; says 'the certificate of node'
        fails 2 holdfast cert revoke admin/ca.pem; fails 1 holdfast cert revoke --undo ann/admin.pem
        fails 1 holdfast access revoke vol ann --all; says 'holdfast cert revoke'
        fails 1 on laptop cert revoke ann/admin.pem; says 'no administrator'
        works holdfast cert revoke $(holdfast cert list | awk '/laptop/ {print $1}'); says 'in use at 127.0.0.1'
        holdfast cert revoke ann/admin.pem; soon grep -q 'stream of changes ended' backup.log
        cp data client/mnt");
    site.kill("backup");
    wait_for("the open connection to end", || laptop.log_text().contains("it is revoked").then_some(()));
    (1..=3).for_each(|id| site.start_node(id));
    site.sh("holdfast cluster wait; holdfast setup $N1 $N2 $N3; copy ann ann; cp laptop/client.{pem,key} .
        refuses() { fails 1 on \"${@:2}\" holdfast://$1 && says 'it is revoked'; }
        all_refuse() { for node in $N1 $N2 $N3; do soon refuses $node \"$@\"; done; }
        all_refuse ann cluster status
        rm holdfast-setup/authority/laptop.key; works holdfast setup $N1 $N2 $N3; says 'client/laptop has a new key'
        copy laptop laptop; cmp data laptop/mnt/data
        all_refuse laptop cluster status --tls-cert client.pem --tls-key client.key
        holdfast cert revoke --undo ann/admin.pem; soon on ann cluster verify");
}

#[test]
fn a_cache_member_stops_serving_an_open_connection() {
    let mut site = Site::start(1);
    site.start_member();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let reader = |machine: &str| {
        runtime.block_on(async {
            let meta = Arc::new(MetaClient::connect(site.config(machine)).await.expect("connects"));
            meta.open_session("vol", "host", "test").await.expect("opens");
            let settings = meta.settings("vol").await.expect("settings");
            Reader::new(meta, &settings, GroupConfig { name: "g".into(), ..Default::default() })
        })
    };
    let (revoked, other) = (reader("client"), reader("admin"));
    let is_served = |reader: &Reader| {
        let name = BlockName { slice_id: 1 << 32, index: 0, len: 4096 };
        runtime.block_on(reader.ask(Request { verb: Verb::Forget, name, shown: None })).is_some()
    };
    wait_for("both to be served", || (is_served(&revoked) && is_served(&other)).then_some(()));
    site.sh("holdfast cert revoke client/client.pem");
    wait_for("the refusal", || (!is_served(&revoked)).then_some(()));
    wait_for("the other to be served", || is_served(&other).then_some(()));
}

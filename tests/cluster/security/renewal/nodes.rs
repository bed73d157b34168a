//! What later runs of `holdfast setup` do to nodes: their secrets.key, and their peers.

use super::Site;

#[test]
fn a_changed_secrets_key_outlasts_a_renewal_and_a_lost_one_is_reported_and_repaired() {
    let mut site = Site::start(1);
    site.sh("holdfast cert sealing-key >n1/secrets.key; soon warns 'credentials of volume vol after a restart'");
    site.start_node(1);
    site.sh("soon warns 'its secrets.key cannot decrypt the credentials of volume vol'
        AWS_ACCESS_KEY_ID=OLD holdfast config vol --update-credentials; soon warns_not secrets.key
        holdfast setup $N1; copy $N1 n1");
    site.start_node(1);
    site.sh("holdfast cluster wait; soon warns_not secrets.key");
    let _mount = site.mount("client", &[]);
    site.sh("cp data client/mnt; cmp data client/mnt/data");
}

#[test]
fn a_node_that_is_installed_again_finds_the_machines_that_have_replaced_its_peers() {
    let mut site = Site::start(3);
    for (id, new, nodes) in [(2, "$N4", "$N1 $N4 $N3"), (3, "$N5", "$N1 $N4 $N5")] {
        site.kill(&format!("n{id}"));
        site.sh(&format!("rm -r n{id}; holdfast setup {nodes}; holdfast cluster remove {id} --yes; copy {new} n{id}"));
        site.start_node(id);
        site.sh(&format!("holdfast cluster add {id}={new}; copy admin admin; holdfast cluster wait"));
    }
    site.kill("n1");
    site.sh("rm -r n1; copy $N1 n1");
    site.start_node(1);
    site.sh("holdfast cluster wait; soon holdfast cluster transfer-leader --to 1; holdfast fsck vol");
}

//! A cluster of `holdfast setup` enforces grants from its first moment, and again after the loss of its disks.

use super::Site;

#[test]
fn the_shared_certificate_of_clients_reaches_only_what_it_was_granted() {
    let mut site = Site::start(1);
    site.sh("holdfast format other --storage file --bucket $PWD/bucket
        works on client cluster wait; works on client status vol
        fails 1 on client status other
        fails 1 on client destroy vol --confirm vol; says administrator
        holdfast access grant vol reader --all-volumes --read-only; holdfast backup other");
    site.kill("n1");
    site.sh("rm -r n1/data");
    site.start_node(1);
    site.sh("holdfast cluster wait
        fails 1 on client format mine --storage file --bucket $PWD/bucket; says administrator
        holdfast restore other --storage file --bucket $PWD/bucket --yes
        works holdfast access list; says 'read all of every volume'; fails 1 on client status other");
}

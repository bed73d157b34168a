//! Damages clusters on purpose: the metadata of a volume, equally on all nodes, and the data objects in its directory.

use crate::cluster::Cluster;
use crate::files::files_below;
use holdfast_rules::store::KvRead;
use holdfast_rules::store::inode_record::Inode;
use holdfast_rules::store::txn::Txn;
use holdfast_rules::store::{keys, read};
use metad::store::image_dir::ImageDir;
use std::path::PathBuf;

/// Id of the only volume in a test's cluster.
pub const VOLUME: u32 = 1;

/// Stops all nodes, lets `break_it` write to the image of each, and starts them again. The volume must not be mounted.
pub fn damage(cluster: &Cluster, break_it: impl Fn(&mut Txn<'_>)) {
    // Verifying drains the whole state into the images. So the log cannot restore what is damaged below.
    cluster.verify();
    for id in cluster.ids() {
        cluster.terminate(id);
    }
    for id in cluster.ids() {
        let (dir, interrupted) =
            ImageDir::open(&cluster.node(id).data_dir().join("image"), 1 << 20).expect("the image opens");
        assert!(interrupted.is_none(), "a node that stops in order ends its drain");
        let batch = {
            let view: &dyn KvRead = &*dir.image;
            let mut txn = Txn::new(view);
            break_it(&mut txn);
            txn.into_batch()
        };
        let pairs = batch.0.iter().map(|(key, value)| (&key[..], value.as_deref()));
        dir.image.write_batch(pairs).expect("writes");
        dir.image.flush().expect("stays so");
    }
    cluster.ids().into_iter().for_each(|id| cluster.start_node(id));
    cluster.wait_ready();
}

/// Changes an existing inode.
pub fn edit(txn: &mut Txn<'_>, ino: u64, change: impl FnOnce(&mut Inode)) {
    let mut inode = read::named_inode(txn, VOLUME, ino).expect("is there");
    change(&mut inode);
    txn.put(&keys::inode(VOLUME, ino), &inode);
}

/// All data objects of a volume, sorted by name.
pub fn objects(cluster: &Cluster, volume: &str) -> Vec<PathBuf> {
    let mut objects = files_below(&cluster.bucket(volume));
    objects.retain(|path| path.components().any(|part| part.as_os_str() == "chunks"));
    objects.sort();
    objects
}

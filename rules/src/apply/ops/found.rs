//! Found: records the first members of a new cluster, and later the end of its creation. Never adds members to a
//! cluster that has some.

use crate::apply::context::Ruling;
use crate::store::level_record::Level;
use crate::store::node_record::NodeRecord;
use crate::store::{keys, read, records, txn::Txn};
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, op: &pb::FoundOp) -> Ruling<pb::Empty> {
    if op.nodes.iter().any(|node| node.id == 0 || node.addr.is_empty()) {
        return Err(FsErrno::Inval.into());
    }
    let unknown = read::nodes(txn)?.is_empty();
    if unknown {
        for node in &op.nodes {
            txn.put(&keys::node(node.id), &NodeRecord::new(&node.addr));
        }
        if op.level > 0 {
            txn.put(&keys::level(), &Level(op.level));
        }
        if op.enforces_grants {
            txn.put_bytes(&keys::closed(), records::marker());
        }
        if !op.done && !op.nodes.is_empty() {
            txn.put_bytes(&keys::founding(), records::marker());
        }
    } else if op.done && read::is_founding(txn)? {
        txn.delete(&keys::founding());
    }
    Ok(pb::Empty {})
}

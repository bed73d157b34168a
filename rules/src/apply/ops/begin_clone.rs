//! Begin clone: fixes the moment of a clone, and the number of its top. Nothing is copied yet.

use crate::apply::attributes::inode;
use crate::apply::clone::{self, moment, survey};
use crate::apply::context::{Context, Ruling};
use crate::apply::tree::{dir, trash};
use crate::store::clone_record::Job;
use crate::store::{keys, read, txn::Txn};
use holdfast_proto::features::Feature;
use holdfast_proto::{FsErrno, limits, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::BeginCloneOp) -> Ruling<pb::CloneReply> {
    let name = dir::name(&op.name)?;
    let (source, parent) = (inode::load_to_read(txn, cx, op.ino)?, dir::load(txn, cx, op.parent)?);
    trash::check_changes(source.ino)?;
    dir::check_free(txn, cx, &parent, &name, source.kind)?;
    if op.read_only && !source.is_dir() {
        return Err(FsErrno::NotDir.into());
    }
    if !has_slot(cx, &read::clones(txn, cx.volume)?) {
        return Err(FsErrno::Busy.into());
    }
    let mut usage = read::usage(txn, cx.volume)?;
    let mut job = Job {
        id: usage.next_ino,
        session: cx.session,
        uid: cx.creds.uid,
        source: source.ino,
        parent: parent.ino,
        quota: parent.quota,
        read_only: op.read_only,
        ..Job::default()
    };
    moment::take(txn, cx, &mut job)?;
    survey::begin(txn, cx, &mut job)?;
    usage.next_ino += 1;
    txn.put(&keys::usage(cx.volume), &usage);
    clone::save(txn, cx, &job)?;
    Ok(clone::progress(&job))
}

/// Users who kept all slots busy would stop root's scheduled snapshots.
fn has_slot(cx: &Context<'_>, running: &[Job]) -> bool {
    let reserves_one = cx.supports(Feature::DeepSnapshots) && !cx.is_root() && running.iter().all(|job| job.uid != 0);
    running.len() + usize::from(reserves_one) < limits::CLONES_MAX
}

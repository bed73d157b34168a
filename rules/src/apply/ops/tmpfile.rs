//! Tmpfile: makes a regular file that is an orphan from the start (open(2) with O_TMPFILE). Like every orphan, it
//! counts in no quota, and lives while a session has it open. A link gives it its first name.

use crate::apply::attributes::{acl, flags, inode, xattr};
use crate::apply::context::{Context, Ruling};
use crate::apply::quotas::quota;
use crate::apply::sessions::session;
use crate::apply::tree::{dir, trash};
use crate::store::inode_record::Inode;
use crate::store::{keys, read, records, txn::Txn};
use holdfast_proto::FsErrno;
use holdfast_proto::pb::{self, FileKind};
use holdfast_proto::xattr::UNNAMED;

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::TmpfileOp) -> Ruling<pb::EntryReply> {
    let (parent, mut usage) = (dir::load(txn, cx, op.parent)?, read::usage(txn, cx.volume)?);
    trash::check_adds_to(&parent)?;
    flags::check_grows(&parent)?;
    quota::check_inode(txn, cx, &usage, &parent)?;
    let inherited = acl::inherited(txn, cx, &parent, FileKind::Regular, op.mode, op.umask)?;
    let named = inode::new_child(cx, &mut usage, &parent, FileKind::Regular, inherited.mode);
    let mut file = Inode { nlink: 0, orphaned_at: cx.log_index, quota: 0, ..named };
    inherited.put(txn, cx, &mut file);
    xattr::inherit_flag(txn, cx, &parent, &mut file);
    xattr::put(txn, cx.volume, &mut file, UNNAMED, cx.session.to_le_bytes().to_vec().into());
    (usage.used_inodes, usage.orphans) = (usage.used_inodes - 1, usage.orphans + 1);
    txn.put(&keys::usage(cx.volume), &usage);
    txn.put_bytes(&keys::orphan(cx.volume, cx.log_index, file.ino), records::marker());
    txn.put(&keys::inode(cx.volume, file.ino), &file);
    cx.effects.orphaned.push(file.ino);
    Ok(pb::EntryReply { attr: Some(file.to_attr()), created: true, ..Default::default() })
}

/// Makes such a file count in `parent`. The caller adds the name, and saves the file.
///
/// ENOENT for any other orphan. Also in another session: after the end of its own, a part of the data may be gone.
pub fn adopt(txn: &mut Txn<'_>, cx: &Context<'_>, file: &mut Inode, parent: &Inode) -> Ruling<()> {
    let maker = if file.xattrs == 0 { None } else { xattr::get(txn, cx.volume, file.ino, UNNAMED)? };
    if maker.is_none_or(|maker| maker.0[..] != cx.session.to_le_bytes()) {
        return Err(FsErrno::NoEnt.into());
    }
    let mut usage = read::usage(txn, cx.volume)?;
    quota::check_inode(txn, cx, &usage, parent)?;
    quota::check_size(txn, cx, &usage, &Inode { size: 0, ..*parent }, file.size)?;
    txn.delete(&keys::orphan(cx.volume, file.orphaned_at, file.ino));
    for holder in read::last_numbers(txn, &keys::holds(cx.volume, file.ino))? {
        session::drop_hold(txn, cx.volume, holder, file.ino);
    }
    xattr::remove(txn, cx.volume, file, UNNAMED)?;
    (file.orphaned_at, file.parent, file.quota) = (0, parent.ino, parent.quota);
    quota::enter(txn, cx.volume, file)?;
    (usage.orphans, usage.used_inodes) = (usage.orphans.saturating_sub(1), usage.used_inodes + 1);
    usage.used_bytes += file.size;
    txn.put(&keys::usage(cx.volume), &usage);
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::apply::test_fs::TestFs;
    use holdfast_proto::{FsErrno, ROOT_INO, pb};

    fn unnamed(fs: &mut TestFs) -> u64 {
        let made = fs.mutate(pb::TmpfileOp { parent: ROOT_INO, mode: 0o600, umask: 0 }).expect("makes");
        made.attr.expect("attributes").ino
    }

    #[test]
    fn a_link_ends_the_holds_and_no_late_reclaim_takes_the_file() {
        let mut fs = TestFs::new();
        let ino = unnamed(&mut fs);
        fs.write(ino, 0, 100).expect("writes");
        fs.hold(fs.log_index(), &[ino]);
        assert_eq!((fs.usage().used_bytes, fs.usage().orphans, fs.list_xattr(ino)), (0, 1, Ok(vec![])));
        fs.link(ino, ROOT_INO, "f").expect("links");
        fs.reclaim(&[ino]);
        assert_eq!((fs.usage().used_bytes, fs.usage().orphans, fs.slices(ino).len()), (100, 0, 1));
        fs.check();
        fs.unlink("f").expect("removes");
        assert_eq!(fs.link(ino, ROOT_INO, "f").map(drop), Err(FsErrno::NoEnt));
    }

    #[test]
    fn only_the_session_that_made_it_can_name_it() {
        let mut fs = TestFs::new();
        let ino = unnamed(&mut fs);
        fs.open_session();
        assert_eq!(fs.link(ino, ROOT_INO, "f").map(drop), Err(FsErrno::NoEnt));
        fs.check();
    }
}

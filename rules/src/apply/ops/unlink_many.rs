//! Unlink many: several names of one directory share a request, its slot and its answer. `holdfast rmr` sends it.

use super::unlink;
use crate::apply::context::{Context, Ruling, Stop};
use crate::store::txn::Txn;
use holdfast_proto::limits::UNLINKS_MAX;
use holdfast_proto::{FsErrno, pb};

pub fn apply(txn: &mut Txn<'_>, cx: &mut Context<'_>, op: &pb::UnlinkManyOp) -> Ruling<pb::UnlinkManyReply> {
    if !(1..=UNLINKS_MAX).contains(&op.names.len()) {
        return Err(FsErrno::Inval.into());
    }
    let mut reply = pb::UnlinkManyReply::default();
    for name in op.names.iter().take(cx.work.left().max(1)) {
        let one =
            pb::UnlinkOp { parent: op.parent, name: name.clone(), remover: op.remover.clone(), ..Default::default() };
        match unlink::apply(txn, cx, &one) {
            Ok(removed) => reply.orphans.extend(removed.orphaned.then_some(removed.ino)),
            Err(Stop::Refused(_) | Stop::Failed(_)) if reply.done > 0 => break,
            Err(stop) => return Err(stop),
        }
        reply.done += 1;
        cx.work.spend(1);
    }
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::test_fs::TestFs;
    use holdfast_proto::ROOT_INO;

    fn unlink(fs: &mut TestFs, parent: u64, names: &[&'static str]) -> Result<(u32, Vec<u64>), FsErrno> {
        let names = names.iter().map(|name| (*name).into()).collect();
        fs.mutate(pb::UnlinkManyOp { parent, names, remover: None }).map(|reply| (reply.done, reply.orphans))
    }

    #[test]
    fn names_go_in_order_up_to_one_that_is_refused() {
        let mut fs = TestFs::new();
        let [a, b, c] = ["a", "b", "c"].map(|name| fs.create(name, 0o600).expect("creates").ino);
        fs.link(b, ROOT_INO, "link").expect("links");
        fs.mkdir("dir", 0o700).expect("makes");
        assert_eq!(unlink(&mut fs, ROOT_INO, &["a", "b", "dir", "c"]), Ok((2, vec![a])));
        assert_eq!(unlink(&mut fs, ROOT_INO, &["dir", "c"]), Err(FsErrno::IsDir));
        assert_eq!(unlink(&mut fs, ROOT_INO, &[]), Err(FsErrno::Inval));
        assert_eq!(unlink(&mut fs, ROOT_INO, &["c"; UNLINKS_MAX + 1]), Err(FsErrno::Inval));
        assert_eq!(unlink(&mut fs, ROOT_INO, &["c", "link", "c"]), Ok((2, vec![c, b])));
        fs.check();
    }

    #[test]
    fn a_sticky_directory_keeps_the_names_of_others() {
        let mut fs = TestFs::new();
        let dir = fs.mkdir("d", 0o1777).expect("makes").ino;
        fs.create_at(dir, "other", 0o666, true).expect("creates");
        fs.become_user(6, 6);
        fs.create_at(dir, "own", 0o666, true).expect("creates");
        assert_eq!(unlink(&mut fs, dir, &["own", "other"]).map(|(done, _)| done), Ok(1));
        assert_eq!(unlink(&mut fs, dir, &["other"]), Err(FsErrno::Perm));
    }
}

//! Checks that the ORPHAN keys list exactly the inodes without a name. Only orphans are held, and each hold has both of
//! its keys.

use super::problem::What;
use super::tally::Tally;
use super::{Volume, each};
use crate::store::inode_record::Inode;
use crate::store::{StoreError, keys};

pub(crate) fn check_listed(volume: &Volume<'_>, inode: &Inode, found: &mut Tally) -> Result<(), StoreError> {
    let (ino, orphaned_at) = (inode.ino, inode.orphaned_at);
    if inode.is_orphan() && orphaned_at != 0 && !volume.has(&keys::orphan(volume.id, orphaned_at, ino))? {
        found.push(What::OrphanUnlisted { ino, orphaned_at });
    }
    Ok(())
}

pub fn check_lists(volume: &Volume<'_>, found: &mut Tally) -> Result<(), StoreError> {
    let (view, id) = (volume.view, volume.id);
    let orphan = |ino| volume.inode(ino).map(|inode| inode.filter(Inode::is_orphan));
    each(view, &keys::orphans(id), |key, _| {
        let (orphaned_at, ino) = keys::parse_orphan(key)?;
        let is_orphan = orphan(ino)?.is_some_and(|inode| inode.orphaned_at == orphaned_at);
        found.expect(is_orphan, || What::OrphanListed { ino, orphaned_at });
        Ok(())
    })?;
    each(view, &keys::all_holds(id), |key, _| {
        let (ino, session) = keys::parse_hold(key)?;
        found.expect(volume.has(&keys::session_hold(id, session, ino))?, || What::HoldSides { ino, session });
        found.expect(orphan(ino)?.is_some(), || What::Hold { ino, session });
        Ok(())
    })?;
    each(view, &keys::all_session_holds(id), |key, _| {
        let (session, ino) = keys::parse_session_hold(key)?;
        found.expect(volume.has(&keys::hold(id, ino, session))?, || What::HoldSides { ino, session });
        Ok(())
    })
}

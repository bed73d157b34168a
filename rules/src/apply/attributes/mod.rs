//! What one inode says about itself: mode, owner and times, extended attributes, and ACLs. An ACL always agrees with
//! the mode.

pub(crate) mod acl;
pub(crate) mod flags;
pub(crate) mod inode;
pub(crate) mod xattr;

//! The tree of names: entries of directories, the directories in which an inode has names, and what becomes of an inode
//! that loses a name. It goes to the trash, or is an orphan.

pub(super) mod dir;
pub mod home;
pub(crate) mod orphan;
pub(super) mod removal;
pub mod trash;
pub mod trash_notes;
pub mod trash_space;

//! Pure: the owner and the mode that a file keeps in an import or an export. If the other side cannot express what has
//! kept somebody out, such as an ACL or a directory above the tree, the file loses permissions.

use holdfast_proto::acl::Acl;

const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permissions {
    pub uid: u32,
    pub gid: u32,
    /// Without the type of the file.
    pub mode: u32,
}

impl Permissions {
    /// For a copy that will lack this access ACL.
    #[must_use]
    pub fn without_acl(self, acl: &[u8]) -> Permissions {
        let bits = Acl::parse(acl).map_or(0o700, |acl| acl.map_or(0o777, |acl| acl.narrowest_bits()));
        Permissions { mode: self.mode & (bits | !0o777), ..self }
    }

    /// For a copy that will not be below these directories. It is closed to those who cannot search one of them.
    #[must_use]
    pub fn behind(self, directories: &[Permissions]) -> Permissions {
        let closed_bits = |dir: &Permissions| match (dir.mode & 0o010 != 0, dir.mode & 0o001 != 0) {
            (true, true) => 0,
            (true, false) if dir.gid == self.gid => OTHERS,
            _ => GROUP | OTHERS,
        };
        Permissions { mode: directories.iter().fold(self.mode, |mode, dir| mode & !closed_bits(dir)), ..self }
    }

    /// Those of the `directories` that keep out somebody whom this directory lets in.
    pub fn stricter(self, mut directories: Vec<Permissions>) -> Vec<Permissions> {
        directories.retain(|dir| self.behind(&[*dir]) != self);
        directories
    }

    /// For a copy that will have another group. Its members and all others get what both had.
    #[must_use]
    pub fn with_group(self, gid: u32) -> Permissions {
        let both = self.mode & (self.mode >> 3) & OTHERS;
        let mode = if gid == self.gid { self.mode } else { self.mode & 0o1700 | both << 3 | both };
        Permissions { gid, mode, ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::acl::Tag;

    fn of(gid: u32, mode: u32) -> Permissions {
        Permissions { uid: 1, gid, mode }
    }

    #[test]
    fn a_copy_is_closed_to_everybody_who_was_kept_out() {
        let behind = |dir| of(5, 0o664).behind(&[of(0, 0o755), dir]).mode;
        assert_eq!([of(9, 0o711), of(5, 0o750), of(9, 0o750), of(5, 0o700)].map(behind), [0o664, 0o660, 0o600, 0o600]);
        assert_eq!([0o640, 0o664, 0o604].map(|mode| of(5, mode).with_group(9).mode), [0o600, 0o644, 0o600]);
        let with_user = |user, group, other| {
            let entries =
                [(Tag::Owner, 6), (Tag::User(7), user), (Tag::OwningGroup, group), (Tag::Mask, 6), (Tag::Other, other)];
            let acl = Acl::of_entries(entries);
            of(5, acl.mode_bits()).without_acl(&acl.encode()).mode
        };
        assert_eq!([with_user(6, 0, 0), with_user(0, 4, 4), with_user(6, 4, 4)], [0o600, 0o600, 0o644]);
    }
}

//! Pure: the id of a volume of Kubernetes. `VOLUME/DIRECTORY/NAME` is a directory of a Holdfast volume, and `VOLUME`
//! is the whole of it.

use holdfast_proto::limits::volume_name_ok;
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeId {
    pub volume: String,
    /// From the volume's root, without a slash at the ends. Empty: the whole volume, which this driver never makes.
    pub path: String,
}

impl fmt::Display for VolumeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.volume, if self.is_whole() { "" } else { "/" }, self.path)
    }
}

impl VolumeId {
    /// None for an id that leads to no volume. No path leads upwards.
    pub fn parse(id: &str) -> Option<VolumeId> {
        let is_sound =
            |path: &str| path.split('/').all(|name| !matches!(name, "" | "." | "..") && !name.contains('\0'));
        let (volume, path) = match id.split_once('/') {
            Some((volume, path)) if is_sound(path) => (volume, path),
            Some(_) => return None,
            None => (id, ""),
        };
        volume_name_ok(volume).then(|| VolumeId { volume: volume.to_owned(), path: path.to_owned() })
    }

    pub fn is_whole(&self) -> bool {
        self.path.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_says_where_a_volume_is_and_leads_nowhere_else() {
        let id = VolumeId { volume: "data".into(), path: "csi/pvc-1".into() };
        assert_eq!(id.to_string(), "data/csi/pvc-1");
        assert_eq!(VolumeId::parse("data/csi/pvc-1"), Some(id));
        let whole = VolumeId::parse("data").expect("a volume");
        assert_eq!((whole.is_whole(), whole.to_string()), (true, "data".to_owned()));
        for id in ["", "/", "data/", "data/../x", "data/a//b", "Data/x", "data/a/."] {
            assert_eq!(VolumeId::parse(id), None, "{id}");
        }
    }
}

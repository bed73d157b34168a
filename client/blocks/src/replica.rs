//! A replica has the objects of a volume in another bucket, under the same names and in the same formats.

use crate::codec::formats;
use crate::keys::PREFIX;
use holdfast_common::error::ClientError;
use holdfast_proto::ownership::OWNS;
use holdfast_proto::pb;

/// # Errors
/// Usage, with the names that there are.
pub fn named<'a>(status: &'a pb::VolumeStatusReply, name: &str) -> Result<&'a pb::Replica, ClientError> {
    status.replicas.iter().find(|replica| replica.name == name).ok_or_else(|| {
        let names: Vec<&str> = status.replicas.iter().map(|replica| &*replica.name).collect();
        let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        ClientError::Usage(format!(
            "the volume has no replica {name:?} (it has {known}): see `holdfast replica --help`"
        ))
    })
}

/// The settings that the volume would have if the replica were its own bucket.
pub fn settings_in(volume: &pb::VolumeSettings, replica: &pb::Replica) -> pb::VolumeSettings {
    let (home, mut storage) = (volume.storage.clone().unwrap_or_default(), replica.storage.clone().unwrap_or_default());
    let verifies = storage.options.remove(formats::VERIFY);
    storage.options.extend(formats::options_of(&home));
    storage.options.extend(home.options.into_iter().filter(|(name, _)| name == PREFIX || name == OWNS));
    let verify_name = formats::verify_name(&storage);
    storage.options.remove(verify_name);
    storage.options.extend(verifies.map(|chosen| (verify_name.to_owned(), chosen)));
    pb::VolumeSettings { storage: Some(storage), ..volume.clone() }
}

//! Gives the store of a restored or loaded volume the options that it had. Each one comes back, or is named.

use crate::Operator;
use holdfast_blocks::codec::formats;
use holdfast_blocks::keys::PREFIX;
use holdfast_blocks::object::tuning;
use holdfast_proto::ownership::OWNS;
use holdfast_proto::pb;
use holdfast_volume::layers::limits;

/// These belong to the credentials, which the command was given anew.
const OF_CREDENTIALS: &[&str] =
    &["machine_credentials", "skip_signature", "service_account_path", "account", "account_name", "user", "username"];
/// These may be wrong for a copy of the bucket.
const OF_PLACE: &[&str] = &["region", "virtual_hosted", "request_payer", "user_project", "no_sync", "machine_endpoint"];
const OF_ANY_STORE: &[&str] = &[limits::UPLOAD, limits::DOWNLOAD, "retry_deadline_ms", "requests_max"];

/// Options of the store that the command has not named, as NAME=VALUE.
#[derive(Default)]
pub struct Earlier {
    pub taken: Vec<String>,
    pub left_out: Vec<String>,
}

/// Adds the options of `old` that fit `storage`. `given`: the store as the command names it. Its options win.
/// `storage` is that one with the formats of the objects.
pub(crate) fn inherit(storage: &mut pb::Storage, given: &pb::Storage, old: &pb::Storage) -> Earlier {
    let verifies = [given, old].into_iter().find_map(|of| of.options.get(formats::verify_name(of)).cloned());
    let verify_name = formats::verify_name(storage);
    storage.options.extend(verifies.map(|chosen| (verify_name.to_owned(), chosen)));
    let of_objects = formats::options_of(old);
    let mut earlier = Earlier::default();
    for (name, value) in &old.options {
        let is_in = |names: &[&str]| names.contains(&name.as_str());
        if storage.options.contains_key(name)
            || of_objects.contains_key(name)
            || is_in(&[PREFIX, OWNS, formats::verify_name(old)])
        {
            continue;
        }
        let is_probed = tuning::recorded(old).iter().any(|(probed, _)| probed == name);
        let fits_place = storage.url == old.url || !(is_in(OF_PLACE) || is_probed);
        if is_in(OF_ANY_STORE) || (storage.kind == old.kind && fits_place && !is_in(OF_CREDENTIALS)) {
            storage.options.insert(name.clone(), value.clone());
            earlier.taken.push(format!("{name}={value}"));
        } else {
            earlier.left_out.push(format!("{name}={value}"));
        }
    }
    earlier
}

impl Earlier {
    pub(crate) fn tell(&self, operator: &dyn Operator) {
        if !self.taken.is_empty() {
            operator.tell(&format!("the store gets its options again: {}", self.taken.join(", ")));
        }
        if !self.left_out.is_empty() {
            operator.remark(&format!(
                "warning: these options belong to the old bucket or its credentials, and are left out: {}; `holdfast \
                 config --option` sets them",
                self.left_out.join(", ")
            ));
        }
    }
}

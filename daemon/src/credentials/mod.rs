//! Who somebody is, and the secrets that prove it: certificates, keys and tokens.

pub mod access_key;
pub mod certificate;
pub mod gateway_name;
pub mod key_ring;
pub mod secret;
pub mod token;

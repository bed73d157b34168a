//! Pure: the key of a session. Each request carries it, so that nobody can use another client's session by guessing its
//! number.

use siphasher::sip::SipHasher;

/// Separates these hashes from hashes for other purposes.
const DOMAIN: u64 = u64::from_le_bytes(*b"session\0");

/// The key that a client sends: a part of the session's uuid, which only this client knows.
pub fn of_uuid(uuid: &[u8; 16]) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = *uuid;
    u64::from_le_bytes([a, b, c, d, e, f, g, h])
}

/// A uuid that has this key, and is otherwise `random`.
pub fn uuid_with(key: u64, mut random: [u8; 16]) -> [u8; 16] {
    random[..8].copy_from_slice(&key.to_le_bytes());
    random
}

/// The key that the state stores. The node that receives a request mixes in the sender's identity from its certificate.
/// So a stolen key is useless with another certificate. Never 0, which marks requests from before there were keys.
pub fn bound(key: u64, identity: &str) -> u64 {
    SipHasher::new_with_keys(key, DOMAIN).hash(identity.as_bytes()).max(1)
}

/// The stored key of a session that `identity` opened with this uuid.
pub fn stored(uuid: &[u8; 16], identity: &str) -> u64 {
    bound(of_uuid(uuid), identity)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of different versions must compute the same key.
    #[test]
    fn a_key_is_the_same_for_ever_and_another_for_each_identity() {
        let key = of_uuid(b"0123456789abcdef");
        assert_eq!(key, 0x3736_3534_3332_3130);
        assert_eq!(bound(key, ""), bound(key, ""));
        assert_ne!(bound(key, ""), bound(key, "client/a"));
        assert_ne!(bound(key, "client/a"), bound(key, "client/b"));
        assert_ne!(bound(key, "client/a"), bound(key + 1, "client/a"));
    }
}

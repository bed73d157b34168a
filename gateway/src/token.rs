//! Pure: the continuation token of a listing. Any gateway of the volume can go on from it.

use holdfast_blocks::codec::base64;
use serde::{Deserialize, Serialize};

/// The ctime of a directory, which each change of a name moves: seconds and nanoseconds.
pub type Stamp = (i64, u32);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The last key or prefix that was listed.
    pub after: String,
    /// The large directories on the way to that key, by inode, each with the stamp that the listing has seen.
    pub seen: Vec<(u64, Stamp)>,
}

impl Token {
    /// The beginning of a listing, behind a key.
    pub(crate) fn behind(key: Option<String>) -> Token {
        Token { after: key.unwrap_or_default(), seen: Vec::new() }
    }

    pub fn parse(text: &str) -> Option<Token> {
        serde_json::from_slice(&base64::decode(text)?).ok()
    }

    pub fn encode(&self) -> String {
        base64::encode(&serde_json::to_vec(self).unwrap_or_default())
    }
}

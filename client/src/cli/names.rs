//! Pure: paths of users in the JSON of commands. They may have any bytes.

use holdfast_blocks::codec::base64;
use serde_json::{Map, Value};

/// Sets `key`. If the path is not UTF-8, also `key_base64`, which has its exact bytes.
pub fn set(line: &mut Map<String, Value>, key: &str, path: &[u8]) {
    if std::str::from_utf8(path).is_err() {
        line.insert(format!("{key}_base64"), base64::encode(path).into());
    }
    line.insert(key.to_owned(), String::from_utf8_lossy(path).into());
}

//! Pure: the bytes that are put, in two parts, so that checksums follow a block without a copy of it.

use bytes::Bytes;

/// The content of an object that is put: `bytes`, with `tail` behind them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Body {
    pub bytes: Bytes,
    pub tail: Bytes,
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Body {
        Body { bytes, tail: Bytes::new() }
    }
}

impl Body {
    pub fn len(&self) -> usize {
        self.bytes.len() + self.tail.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

//! Pure: reads the records of an encoded `pb::DumpFrame` one at a time. Decoding all at once could take 32 times the
//! memory of a hostile frame.

use bytes::Bytes;
use holdfast_proto::pb;
use prost::DecodeError;
use prost::encoding::{self, DecodeContext};

/// Numbers of the fields in `pb::DumpFrame`.
const PAIRS: u32 = 3;
const REMOVED: u32 = 5;
const STATE_TIME: u32 = 9;
const EARLIER_SECONDS: u32 = 10;

/// A key with its value. None: it was removed.
pub type Record = (Bytes, Option<Bytes>);

/// Takes the next record from a frame. None: there is no further one.
///
/// # Errors
/// The frame is damaged.
pub fn next_record(frame: &mut Bytes) -> Result<Option<Record>, DecodeError> {
    while !frame.is_empty() {
        let (field, wire_type) = encoding::decode_key(frame)?;
        let context = DecodeContext::default();
        match field {
            PAIRS => {
                let mut pair = pb::StatePair::default();
                encoding::message::merge(wire_type, &mut pair, frame, context)?;
                return Ok(Some((pair.key, Some(pair.value))));
            }
            REMOVED => {
                let mut key = Bytes::new();
                encoding::bytes::merge(wire_type, &mut key, frame, context)?;
                return Ok(Some((key, None)));
            }
            _ => encoding::skip_field(wire_type, field, frame, context)?,
        }
    }
    Ok(None)
}

/// Cuts a stored object with changes after the second `time`. `next_record` reads the result, oldest change first.
///
/// # Errors
/// The object is damaged.
pub fn until(mut object: Bytes, time: i64) -> Result<Bytes, DecodeError> {
    if state_time(object.clone())? <= time {
        return Ok(object);
    }
    let mut kept = Vec::new();
    while !object.is_empty() {
        let (field, wire_type) = encoding::decode_key(&mut object)?;
        if field != EARLIER_SECONDS {
            encoding::skip_field(wire_type, field, &mut object, DecodeContext::default())?;
            continue;
        }
        let mut second = Bytes::new();
        encoding::bytes::merge(wire_type, &mut second, &mut object, DecodeContext::default())?;
        if state_time(second.clone())? <= time {
            kept.extend_from_slice(&second);
        }
    }
    Ok(kept.into())
}

fn state_time(mut frame: Bytes) -> Result<i64, DecodeError> {
    let mut time = 0;
    while !frame.is_empty() {
        let (field, wire_type) = encoding::decode_key(&mut frame)?;
        match field {
            STATE_TIME => encoding::int64::merge(wire_type, &mut time, &mut frame, DecodeContext::default())?,
            _ => encoding::skip_field(wire_type, field, &mut frame, DecodeContext::default())?,
        }
    }
    Ok(time)
}

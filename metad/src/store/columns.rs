//! Pure: rearranges the values of a block, so that they compress better and faster. Values of one length are mostly
//! records of one kind. As *columns*, the first bytes of all of them lie together, then the second bytes, and so on.
//!
//! ```text
//!   columns   those of the values of 1 byte | of 2 bytes | ... | of 255 bytes | longer values, one after the other
//! ```

use std::ops::Range;

/// Values of this length or more are data or text, and have no fields.
const LONG: usize = 256;
/// Rows and columns that are turned at a time: the bytes of a word.
const TILE: usize = 8;

/// Where the values of each length begin, if they lie together. The long ones are last.
fn starts(lengths: &[usize]) -> [usize; LONG + 1] {
    let mut starts = [0; LONG + 1];
    lengths.iter().filter(|len| **len < LONG).for_each(|len| starts[len + 1] += len);
    (0..LONG).for_each(|len| starts[len + 1] += starts[len]);
    starts
}

/// The place of each value among those of its length.
fn places(lengths: &[usize], mut next: [usize; LONG + 1]) -> impl Iterator<Item = Range<usize>> {
    lengths.iter().map(move |&len| {
        let next = &mut next[len.min(LONG)];
        *next += len;
        *next - len..*next
    })
}

/// Transposes the values of each length. `width` gets that length and their number, and says how long a row is now.
fn transpose_groups(from: &[u8], starts: &[usize; LONG + 1], width: fn(usize, usize) -> usize) -> Vec<u8> {
    let mut to = from.to_vec();
    for len in (2..LONG).filter(|len| starts[len + 1] > starts[*len]) {
        let group = starts[len]..starts[len + 1];
        transpose(&from[group.clone()], width(len, group.len() / len), &mut to[group]);
    }
    to
}

fn transpose(from: &[u8], width: usize, to: &mut [u8]) {
    let height = from.len() / width;
    if width.min(height) < TILE {
        for (row, bytes) in from.chunks_exact(width).enumerate() {
            bytes.iter().enumerate().for_each(|(column, byte)| to[column * height + row] = *byte);
        }
        return;
    }
    // The last tile overlaps the one before.
    let tiles = |len: usize| (0..len).step_by(TILE).map(move |at| at.min(len - TILE));
    for row in tiles(height) {
        for column in tiles(width) {
            let mut tile = [[0; TILE]; TILE];
            for (at, bytes) in tile.iter_mut().enumerate() {
                bytes.copy_from_slice(&from[(row + at) * width + column..][..TILE]);
            }
            for (at, word) in transpose_tile(tile.map(u64::from_le_bytes)).iter().enumerate() {
                to[(column + at) * height + row..][..TILE].copy_from_slice(&word.to_le_bytes());
            }
        }
    }
}

/// Swaps the upper right quarter with the lower left one: of the tile, then of each quarter, and of each of theirs.
fn transpose_tile(mut rows: [u64; TILE]) -> [u64; TILE] {
    let mut swap = |size: usize, left: u64, uppers: [usize; TILE / 2]| {
        for upper in uppers {
            let difference = ((rows[upper] >> (8 * size)) ^ rows[upper + size]) & left;
            rows[upper] ^= difference << (8 * size);
            rows[upper + size] ^= difference;
        }
    };
    swap(4, 0x0000_0000_ffff_ffff, [0, 1, 2, 3]);
    swap(2, 0x0000_ffff_0000_ffff, [0, 1, 4, 5]);
    swap(1, 0x00ff_00ff_00ff_00ff, [0, 2, 4, 6]);
    rows
}

/// `lengths` add up to the length of `values`.
pub(crate) fn of_values(mut values: &[u8], lengths: &[usize]) -> Vec<u8> {
    let (starts, mut grouped) = (starts(lengths), vec![0; values.len()]);
    for place in places(lengths, starts) {
        let (value, rest) = values.split_at(place.len());
        grouped[place].copy_from_slice(value);
        values = rest;
    }
    transpose_groups(&grouped, &starts, |len, _| len)
}

/// None if `lengths` do not add up to the length of `columns`.
pub(crate) fn to_values(columns: &[u8], lengths: &[usize]) -> Option<Vec<u8>> {
    lengths.iter().try_fold(columns.len(), |left, len| left.checked_sub(*len)).filter(|left| *left == 0)?;
    let (starts, mut values) = (starts(lengths), Vec::with_capacity(columns.len()));
    let grouped = transpose_groups(columns, &starts, |_, count| count);
    places(lengths, starts).for_each(|place| values.extend_from_slice(&grouped[place]));
    Some(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_values_lie_in_columns_by_their_length_and_come_back() {
        let (x, y) = ("x".repeat(LONG), "y".repeat(LONG));
        let values = ["abc", &x, "", "12", "ABC", &y, "", "34"];
        let (lengths, values) = (values.map(str::len), values.concat().into_bytes());
        let columns = of_values(&values, &lengths);
        assert_eq!(columns, format!("1324aAbBcC{x}{y}").as_bytes());
        assert_eq!(to_values(&columns, &lengths), Some(values));
        assert_eq!([to_values(b"abc", &[2]), to_values(b"abc", &[4, usize::MAX])], [None, None]);
    }

    #[test]
    fn each_byte_is_in_its_column_whatever_the_length_and_number_of_the_values() {
        for (len, count) in (1..20).chain([LONG - 1]).flat_map(|len| (1..20).map(move |count| (len, count))) {
            let values = Vec::from_iter((0..len * count).map(|at| (at % 251) as u8));
            let columns = Vec::from_iter((0..len).flat_map(|at| values.iter().skip(at).step_by(len).copied()));
            assert_eq!(of_values(&values, &vec![len; count]), columns);
            assert_eq!(to_values(&columns, &vec![len; count]), Some(values));
        }
    }
}

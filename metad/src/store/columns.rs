//! Pure: rearranges the values of a block, so that they compress better and faster. Values of one length are mostly
//! records of one kind. As *columns*, the first bytes of all of them lie together, then the second bytes, and so on.
//!
//! ```text
//!   columns   those of the values of 1 byte | of 2 bytes | ... | of 255 bytes | longer values, one after the other
//! ```

/// Values of this length or more are data or text, and have no fields.
const LONG: usize = 256;

/// For each value, in order: its length, the place of its first byte, and the distance to each further one.
fn places(lengths: &[usize]) -> impl Iterator<Item = (usize, usize, usize)> {
    let (mut counts, mut next) = ([0; LONG], [0; LONG + 1]);
    lengths.iter().filter(|len| **len < LONG).for_each(|len| counts[*len] += 1);
    (0..LONG).for_each(|len| next[len + 1] = next[len] + len * counts[len]);
    lengths.iter().map(move |&len| {
        let (group, distance, taken) = if len < LONG { (len, counts[len], 1) } else { (LONG, 1, len) };
        next[group] += taken;
        (len, next[group] - taken, distance)
    })
}

/// `lengths` add up to the length of `values`.
pub fn of_values(mut values: &[u8], lengths: &[usize]) -> Vec<u8> {
    let mut columns = vec![0; values.len()];
    for (len, first, distance) in places(lengths) {
        let (value, rest) = values.split_at(len);
        match len {
            LONG.. => columns[first..][..len].copy_from_slice(value),
            _ => value.iter().enumerate().for_each(|(at, byte)| columns[first + at * distance] = *byte),
        }
        values = rest;
    }
    columns
}

/// None if `lengths` do not add up to the length of `columns`.
pub fn to_values(columns: &[u8], lengths: &[usize]) -> Option<Vec<u8>> {
    lengths.iter().try_fold(columns.len(), |left, len| left.checked_sub(*len)).filter(|left| *left == 0)?;
    let mut values = Vec::with_capacity(columns.len());
    for (len, first, distance) in places(lengths) {
        match len {
            LONG.. => values.extend_from_slice(&columns[first..][..len]),
            _ => values.extend((0..len).map(|at| columns[first + at * distance])),
        }
    }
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
}

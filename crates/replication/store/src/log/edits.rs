//! The changes of a batch as bytes, for the journal.
//!
//! ```text
//! 0 ‖ key ‖ value     put          1 ‖ key     delete          2 ‖ from ‖ to     delete a range
//! ```
//! Each byte string follows its length (4 bytes, big endian).

use crate::disk::Edits;

const PUT: u8 = 0;
const DELETE: u8 = 1;
const DELETE_RANGE: u8 = 2;

/// Collects changes.
#[derive(Default)]
pub(crate) struct Encoded(pub(crate) Vec<u8>);

impl Encoded {
    fn add(&mut self, kind: u8, parts: &[&[u8]]) {
        let bytes: usize = parts.iter().map(|part| size_of::<u32>() + part.len()).sum();
        self.0.reserve(1 + bytes);
        self.0.push(kind);
        for part in parts {
            let len = u32::try_from(part.len()).expect("the queue limits the size of entries");
            self.0.extend_from_slice(&len.to_be_bytes());
            self.0.extend_from_slice(part);
        }
    }
}

impl Edits for Encoded {
    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.add(PUT, &[key, value]);
    }

    fn delete(&mut self, key: &[u8]) {
        self.add(DELETE, &[key]);
    }

    fn delete_range(&mut self, from: &[u8], to: &[u8]) {
        self.add(DELETE_RANGE, &[from, to]);
    }
}

/// Makes encoded changes. `None` if they are malformed; those before have been made.
pub(crate) fn replay(mut encoded: &[u8], into: &mut dyn Edits) -> Option<()> {
    while let Some((kind, rest)) = encoded.split_first() {
        encoded = rest;
        match *kind {
            PUT => into.put(part(&mut encoded)?, part(&mut encoded)?),
            DELETE => into.delete(part(&mut encoded)?),
            DELETE_RANGE => into.delete_range(part(&mut encoded)?, part(&mut encoded)?),
            _ => return None,
        }
    }
    Some(())
}

fn part<'a>(encoded: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, rest) = encoded.split_first_chunk::<4>()?;
    let len = usize::try_from(u32::from_be_bytes(*len)).ok()?;
    let (part, rest) = rest.split_at_checked(len)?;
    *encoded = rest;
    Some(part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replayed_edits_are_the_same() {
        let mut edits = Encoded::default();
        edits.put(b"a", b"1");
        edits.delete(b"");
        edits.delete_range(b"b", b"c");
        let mut again = Encoded::default();
        replay(&edits.0, &mut again).unwrap();
        assert_eq!(again.0, edits.0);
        assert!(replay(&edits.0[..edits.0.len() - 1], &mut again).is_none());
        assert!(replay(b"\x07", &mut again).is_none());
    }
}

//! Decodes UTF-16 as a stream.
//!
//! A byte order mark is not needed, and not trusted to hold for a whole file: shells append text in
//! one encoding to files in another, and programs contain both. UTF-16 is recognised by a run of
//! ASCII characters, which every secret has.

/// ASCII characters in a row that begin UTF-16. It goes on while one of this many is ASCII.
const RUN_CHARS: usize = 8;
const RUN_BYTES: usize = 2 * RUN_CHARS;

/// A byte order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Little,
    Big,
}

impl Order {
    fn of_mark(start: &[u8]) -> Option<Self> {
        match start {
            [0xff, 0xfe, ..] => Some(Self::Little),
            [0xfe, 0xff, ..] => Some(Self::Big),
            _ => None,
        }
    }

    /// The order of a stream that begins with a mark, or with ASCII characters in UTF-16.
    pub(crate) fn of_start(start: &[u8]) -> Option<Self> {
        let fits =
            |order: &Self| start.len() >= 4 && order.units(start).take(RUN_CHARS).all(is_text);
        Self::of_mark(start).or_else(|| [Self::Little, Self::Big].into_iter().find(fits))
    }

    fn units(self, bytes: &[u8]) -> impl Iterator<Item = u16> {
        bytes.as_chunks::<2>().0.iter().map(move |pair| match self {
            Self::Little => u16::from_le_bytes(*pair),
            Self::Big => u16::from_be_bytes(*pair),
        })
    }

    /// Appends the text as UTF-8, and returns how many bytes that took. The rest is part of a character.
    pub(crate) fn decode(self, bytes: &[u8], to: &mut Vec<u8>) -> usize {
        let even = bytes.len() & !1;
        let last = self.units(&bytes[even.saturating_sub(2)..]).next();
        let is_half = last.is_some_and(|unit| (0xd800..0xdc00).contains(&unit));
        let complete = if is_half { even - 2 } else { even };
        for c in char::decode_utf16(self.units(&bytes[..complete])) {
            let c = c.unwrap_or(char::REPLACEMENT_CHARACTER);
            to.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
        }
        complete
    }
}

fn is_text(unit: u16) -> bool {
    matches!(unit, 0x09 | 0x0a | 0x0d | 0x20..0x7f)
}

/// Where a run of ASCII characters begins, if it is read as little-endian.
pub(crate) fn find_run(bytes: &[u8]) -> Option<usize> {
    let mut at = 0;
    loop {
        // Most texts have no zero, and most binaries have many in a row.
        at += memchr::memchr(0, bytes.get(at + 1..)?)?;
        let run = bytes.get(at..at + RUN_BYTES)?;
        if Order::Little.units(run).all(is_text) {
            return Some(at);
        }
        at += 1 + bytes[at + 1..].iter().position(|byte| *byte != 0)?;
    }
}

/// Extracts the parts of a stream that are UTF-16. Of all else it keeps only the line feeds.
#[derive(Default)]
pub(crate) struct Extractor {
    /// What cannot be decided without more bytes, and its offset in the stream.
    pending: Vec<u8>,
    offset: u64,
    mark: Option<Order>,
    /// `Some` within UTF-16.
    order: Option<Order>,
    /// Whether there was any.
    pub(crate) has_text: bool,
}

impl Extractor {
    /// Takes the next bytes, and appends UTF-8.
    pub(crate) fn push(&mut self, bytes: &[u8], is_end: bool, to: &mut Vec<u8>) {
        let mut pending = std::mem::take(&mut self.pending);
        pending.extend_from_slice(bytes);
        if is_end {
            // The last character of a big-endian run is found by the zero behind it.
            pending.push(0);
        }
        if self.offset == 0 {
            self.mark = Order::of_mark(&pending);
        }
        let mut rest = pending.as_slice();
        loop {
            let former = self.order;
            let used = match former {
                Some(order) => self.inside(order, rest, is_end, to),
                None => self.outside(rest, to),
            };
            rest = &rest[used..];
            self.offset += used as u64;
            if self.order == former {
                break;
            }
        }
        self.pending = rest.to_vec();
    }

    /// Decodes up to the last ASCII character that is near the one before.
    fn inside(&mut self, order: Order, bytes: &[u8], is_end: bool, to: &mut Vec<u8>) -> usize {
        let (mut end, mut is_over) = (0, is_end);
        for (at, unit) in order.units(bytes).enumerate() {
            if is_text(unit) {
                end = at + 1;
            } else if unit == 0 || at + 1 - end >= RUN_CHARS {
                is_over = true;
                break;
            }
        }
        let used = order.decode(&bytes[..2 * end], to);
        if is_over {
            self.order = None;
            to.push(b' ');
        }
        used
    }

    /// Skips to the next run.
    fn outside(&mut self, bytes: &[u8], to: &mut Vec<u8>) -> usize {
        let is_odd = |at: usize| (self.offset + at as u64) % 2 == 1;
        let is_big =
            |at: usize| is_odd(at) && (self.mark == Some(Order::Big) || bytes[at - 1] == 0);
        let (used, order) = match find_run(bytes) {
            Some(at) if at > 0 && is_big(at) => (at - 1, Some(Order::Big)),
            Some(at) => (at, Some(Order::Little)),
            None => (bytes.len().saturating_sub(RUN_BYTES + 1) & !1, None),
        };
        let lines = match self.mark {
            // Other characters contain the byte of a line feed too.
            Some(order) if !is_odd(0) => {
                order.units(&bytes[..used]).filter(|unit| *unit == 0x0a).count()
            }
            _ => memchr::memchr_iter(b'\n', &bytes[..used]).count(),
        };
        to.resize(to.len() + lines, b'\n');
        self.order = order;
        self.has_text |= order.is_some();
        used
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extracted(bytes: &[u8], chunk: usize) -> String {
        let (mut extractor, mut text) = (Extractor::default(), Vec::new());
        for part in bytes.chunks(chunk) {
            extractor.push(part, false, &mut text);
        }
        extractor.push(&[], true, &mut text);
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn text_and_lines_do_not_depend_on_order_or_chunks() {
        let text = "\u{feff}上上上上上上上上上\n上\npassword = \"gr\u{fc}n\u{1f511}7\"\r\n";
        for encode in [u16::to_le_bytes, u16::to_be_bytes] {
            let bytes: Vec<u8> = text.encode_utf16().flat_map(encode).collect();
            for chunk in [1, 3, 1000] {
                assert_eq!(
                    extracted(&bytes, chunk).replace('上', ""),
                    "\n\npassword = \"gr\u{fc}n\u{1f511}7\"\r\n "
                );
            }
        }
    }

    #[test]
    fn other_text_leaves_only_its_lines() {
        assert_eq!(extracted(b"a\0b\n\0\0\0c\nl\0o\0n\0g\0 \0r\0u\0n\0", 5), "\n\nlong run ");
    }
}

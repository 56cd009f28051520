//! Large decimal numbers, in which Go writes the parts of RSA and ECDSA keys to JSON.

use zeroize::Zeroizing;

/// Digits that are converted at once.
const DIGITS: usize = 9;
const RADIX: u64 = 1_000_000_000;
/// Maximum number of decimal digits of a number in a transit backup, enough for RSA-4096.
const DIGITS_MAX: usize = 1_240;

/// Converts decimal digits to a big-endian number.
pub(super) fn parse(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    if text.is_empty() || text.len() > DIGITS_MAX || !text.bytes().all(|c| c.is_ascii_digit()) {
        return None;
    }
    // Little-endian groups of 32 bits.
    let mut groups = Zeroizing::new(Vec::with_capacity(text.len() / DIGITS + 1));
    let (first, rest) = text.split_at(text.len() % DIGITS);
    let rest = rest.as_bytes().chunks(DIGITS);
    for digits in std::iter::once(first.as_bytes()).chain(rest) {
        let digits = digits.iter().map(|digit| u64::from(digit - b'0'));
        let mut carry = digits.fold(0, |sum, digit| sum * 10 + digit);
        for group in groups.iter_mut() {
            carry += u64::from(*group) * RADIX;
            *group = low(carry);
            carry >>= 32;
        }
        if carry > 0 {
            groups.push(low(carry));
        }
    }
    let bytes = groups.iter().rev().flat_map(|group| group.to_be_bytes());
    let mut number = Zeroizing::new(Vec::with_capacity(groups.len() * 4));
    number.extend(bytes.skip_while(|byte| *byte == 0));
    Some(number)
}

/// The lower half of a number.
const fn low(number: u64) -> u32 {
    let [.., a, b, c, d] = number.to_be_bytes();
    u32::from_be_bytes([a, b, c, d])
}

/// Converts a big-endian number to decimal digits.
pub(super) fn format(number: &[u8]) -> Zeroizing<String> {
    let mut rest = Zeroizing::new(number.to_vec());
    // Little-endian groups of nine digits.
    let mut groups = Zeroizing::new(Vec::with_capacity(number.len() * 3 / DIGITS + 1));
    while rest.iter().any(|byte| *byte != 0) {
        let mut remainder = 0_u64;
        for byte in rest.iter_mut() {
            remainder = remainder << 8 | u64::from(*byte);
            let [.., quotient] = (remainder / RADIX).to_be_bytes();
            *byte = quotient;
            remainder %= RADIX;
        }
        groups.push(remainder);
    }
    let mut text = Zeroizing::new(String::with_capacity(groups.len() * DIGITS + 1));
    for group in groups.iter().rev() {
        for position in (0..DIGITS).rev() {
            let [.., digit] =
                (group / 10_u64.pow(u32::try_from(position).unwrap_or(0)) % 10).to_be_bytes();
            if digit != 0 || !text.is_empty() {
                text.push(char::from(b'0' + digit));
            }
        }
    }
    if text.is_empty() {
        text.push('0');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_survive_conversion() {
        for (text, bytes) in [
            ("0", &[][..]),
            ("255", &[255]),
            ("65537", &[1, 0, 1]),
            ("4294967296", &[1, 0, 0, 0, 0]),
            (
                "340282366920938463463374607431768211456",
                &[1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
            ),
        ] {
            assert_eq!(**parse(text).unwrap(), *bytes, "{text}");
            assert_eq!(*format(bytes), text);
        }
        for text in ["", "-1", "1.5", "1e3"] {
            assert!(parse(text).is_none());
        }
    }
}

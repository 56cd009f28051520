//! `X-Vault-Index`: the log index of a response. Clients send it with the next read to see at least
//! that state.
//!
//! Most clients treat the value as opaque. Vault's Go client compares the values of concurrent
//! responses to keep the later one, for which it needs the form `v1:<cluster>:<local
//! index>:<replicated index>:<mac>`; otherwise it keeps the value that arrived last. So this is
//! that form in base64, with the one index twice. It has no MAC because an index gives no access.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

const MARK: &str = "v1:hf:";
/// Maximum length in bytes of an `X-Vault-Index` value that is decoded.
const BYTES_MAX: usize = 76;

/// The header's value.
#[must_use]
pub fn encode(index: u64) -> String {
    STANDARD.encode(format!("{MARK}{index}:{index}:"))
}

/// The header's value with the history that the index belongs to, see
/// [`holdfast_barrier::Txn::history`]. Subscribers get it, because they use it long afterwards.
pub fn encode_in(index: u64, history: u32) -> String {
    STANDARD.encode(format!("{MARK}{index}:{index}:{history:08x}"))
}

/// The index; `None` when the value was not made here.
#[must_use]
pub fn decode(value: &str) -> Option<u64> {
    decode_in(value).map(|(index, _)| index)
}

/// The index, and its history if the value contains one.
pub fn decode_in(value: &str) -> Option<(u64, Option<u32>)> {
    if value.len() > BYTES_MAX {
        return None;
    }
    let text = String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?;
    let mut parts = text.strip_prefix(MARK)?.splitn(3, ':');
    let index: u64 = parts.next()?.parse().ok()?;
    let (history, same) = match parts.nth(1)? {
        "" => (None, encode(index)),
        text => {
            let history = u32::from_str_radix(text, 16).ok()?;
            (Some(history), encode_in(index, history))
        }
    };
    (same == value.trim()).then_some((index, history))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_survives_encoding() {
        for index in [0, 1, 42, u64::MAX] {
            assert_eq!(decode(&encode(index)), Some(index));
        }
        assert_eq!(encode(42), STANDARD.encode("v1:hf:42:42:"));
        let event = encode_in(42, 7);
        assert_eq!(decode_in(&event), Some((42, Some(7))));
        assert_eq!(decode(&event), Some(42));
        for bad in [
            "",
            "42",
            "!!",
            "djE6YTpiOmM=",
            &STANDARD.encode("v1:hf:+4:4:"),
            &STANDARD.encode("v1:hf:4:5:"),
            &STANDARD.encode("v1:hf:4:4"),
            &STANDARD.encode("v1:hf:4:4:7"),
            &STANDARD.encode("v1:hf:4:4:00000007:"),
            &STANDARD.encode("v1:other:4:4:"),
            &"a".repeat(1000),
        ] {
            assert_eq!(decode(bad), None, "{bad}");
        }
    }
}

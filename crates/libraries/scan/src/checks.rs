//! Whether text with the format of a secret is one: checksums, randomness, placeholders.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value as Json;

const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// Digits of a CRC-32 in base 62.
const CHECK_LEN: usize = 6;
/// What separates words in names, paths and URLs.
const SEPARATORS: &[u8] = b"./:_-?=&, ";
/// Text that documentation puts in place of a secret, in lower case.
const PLACEHOLDERS: [&[u8]; 12] = [
    b"example",
    b"placeholder",
    b"changeme",
    b"change-me",
    b"change_me",
    b"replace",
    b"your-",
    b"your_",
    b"redacted",
    b"xxxx",
    b"****",
    b"....",
];

pub(crate) fn always(_: &[u8]) -> bool {
    true
}

/// Whether it is no placeholder.
pub(crate) fn is_real(value: &[u8]) -> bool {
    let lower = value.to_ascii_lowercase();
    let contains = |part: &[u8]| lower.windows(part.len()).any(|window| window == part);
    !PLACEHOLDERS.iter().any(|part| contains(part)) && distinct(value) >= 6
}

/// Whether a program chose the value: people's words and names in source code are left out.
pub(crate) fn is_random(value: &[u8]) -> bool {
    let count = |kind: fn(&u8) -> bool| value.iter().filter(|byte| kind(byte)).count();
    let digits = count(u8::is_ascii_digit);
    let letters = count(u8::is_ascii_alphabetic);
    let is_hex = value.iter().all(u8::is_ascii_hexdigit);
    let bits = if is_hex { 2.8 } else { 3.0 };
    let has_numbers = digits >= 2 && letters >= 2 && !looks_like_code(value);
    (has_numbers || is_mixed(value))
        && entropy(value) >= bits
        && (digits + letters) * 2 >= value.len()
        && is_real(value)
}

/// Whether upper case, lower case, digits and signs alternate more often than in names.
fn is_mixed(value: &[u8]) -> bool {
    let kind = |byte: u8| match byte {
        b'0'..=b'9' => 1,
        b'A'..=b'Z' => 2,
        b'a'..=b'z' => 3,
        _ if SEPARATORS.contains(&byte) => 0,
        _ => 4,
    };
    let pairs = value.iter().zip(value.iter().skip(1));
    let changes = pairs.filter(|(one, next)| {
        let (one, next) = (kind(**one), kind(**next));
        one != next && one != 0 && next != 0
    });
    changes.count() * 5 >= value.len() * 2
}

/// Names, paths and versions consist of short words, letters or digits, or letters with a number behind them.
fn looks_like_code(value: &[u8]) -> bool {
    let is_separator = |byte: &u8| SEPARATORS.contains(byte);
    let is_word = |word: &[u8]| {
        let letters = word.iter().take_while(|byte| !byte.is_ascii_digit());
        let mut rest = word.iter().skip(letters.count());
        word.len() <= 4 || rest.all(u8::is_ascii_digit)
    };
    value.starts_with(b":") || value.split(is_separator).all(is_word)
}

/// Whether the password in a URL can be one. Those of people count too, but not variables of a template.
pub(crate) fn is_password(value: &[u8]) -> bool {
    const NAMES: [&[u8]; 8] =
        [b"password", b"passwd", b"pass", b"pw", b"secret", b"token", b"pwd", b"port"];
    let lower = value.to_ascii_lowercase();
    let is_template =
        value.iter().any(|byte| b"${}%()[]*\\".contains(byte) && !is_percent_encoded(value));
    !is_template
        && !NAMES.contains(&lower.as_slice())
        && distinct(value) >= 3
        && !lower.starts_with(b"example")
        && !lower.starts_with(b"changeme")
}

fn is_percent_encoded(value: &[u8]) -> bool {
    let mut parts = value.split(|byte| *byte == b'%');
    let first = parts.next().unwrap_or_default();
    let plain = |part: &[u8]| !part.iter().any(|byte| b"${}()[]*\\".contains(byte));
    let mut count = 0;
    let encoded = parts.all(|part| {
        count += 1;
        part.len() >= 2 && part.iter().take(2).all(u8::is_ascii_hexdigit) && plain(part)
    });
    count > 0 && encoded && plain(first)
}

/// The last six digits are a checksum of those before.
pub(crate) fn has_github_checksum(value: &[u8]) -> bool {
    let body = value.get(4..).unwrap_or_default();
    has_checksum(body)
}

/// As GitHub's, but it covers the prefix too.
pub(crate) fn has_holdfast_checksum(value: &[u8]) -> bool {
    has_checksum(value)
}

fn has_checksum(value: &[u8]) -> bool {
    let Some(at) = value.len().checked_sub(CHECK_LEN) else {
        return false;
    };
    let (body, check) = value.split_at(at);
    check == checksum(body)
}

/// CRC-32 in base 62.
pub(crate) fn checksum(body: &[u8]) -> [u8; CHECK_LEN] {
    let mut rest = crc32fast::hash(body);
    let mut digits = [b'0'; CHECK_LEN];
    for digit in digits.iter_mut().rev() {
        let last = usize::try_from(rest % 62).unwrap_or_default();
        *digit = DIGITS.get(last).copied().unwrap_or_default();
        rest /= 62;
    }
    digits
}

/// Whether the first part names an algorithm.
pub(crate) fn is_jwt(value: &[u8]) -> bool {
    let header = value.split(|byte| *byte == b'.').next();
    let header = header.and_then(|header| URL_SAFE_NO_PAD.decode(header).ok());
    let header = header.and_then(|header| serde_json::from_slice::<Json>(&header).ok());
    header.is_some_and(|header| header["alg"].is_string())
}

fn distinct(value: &[u8]) -> usize {
    counts(value).iter().filter(|count| **count > 0).count()
}

fn counts(value: &[u8]) -> [u32; 256] {
    let mut counts = [0; 256];
    for byte in value {
        counts[usize::from(*byte)] += 1;
    }
    counts
}

/// Shannon's entropy in bits per byte.
fn entropy(value: &[u8]) -> f64 {
    let length = f64::from(u32::try_from(value.len()).unwrap_or(u32::MAX));
    let counts = counts(value);
    let used = counts.iter().filter(|count| **count > 0);
    used.map(|count| {
        let share = f64::from(*count) / length;
        -share * share.log2()
    })
    .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_match_published_tokens() {
        // The example of GitHub's announcement, in two parts so that no scanner reports it.
        let token = ["ghp_", "zQWBuTSOoRi4A9spHcVY5ncnsDkxkJ0mLq17"].concat();
        assert!(has_github_checksum(token.as_bytes()));
        assert!(!has_github_checksum(token.replace("0mLq17", "0mLq18").as_bytes()));
        let token = ["hfs.", "003aUlTJC7tjlCTQj2uNU3MFagCXG9LRKRcwGkBIDlf3xTU6N"].concat();
        assert!(has_holdfast_checksum(token.as_bytes()));
    }

    #[test]
    fn generated_values_are_random_and_names_are_not() {
        for value in [
            "9f86d081884c7d659a2feaa0c55ad015",
            "Zk3vQ9xTLm2w",
            "k7Gq-2vLx_9TzRw4",
            "aJqRxWbNzLpTdKvY",
            "x;F%u~3^Lw!a[Zp$Q",
        ] {
            assert!(is_random(value.as_bytes()), "{value}");
        }
        for value in [
            "correct-horse-battery",
            "get_token_from_env2",
            "registry.example.com:5000/app",
            "aaaaaaaaaaaa11111111",
            "secret/data/app/db-1",
            "your_token_a8f93kd02",
            "2024-01-02T03:04:05",
            "/v1/secret/data/db?version=2",
            "TLS13_CHACHA20_POLY1305_SHA256",
        ] {
            assert!(!is_random(value.as_bytes()), "{value}");
        }
    }

    #[test]
    fn variables_in_urls_are_no_passwords() {
        for value in ["${DB_PASSWORD}", "%s", "{{password}}", "password", "***", "$PW"] {
            assert!(!is_password(value.as_bytes()), "{value}");
        }
        for value in ["hunter2", "s3cr%40t", "Tr0ub4dor&3"] {
            assert!(is_password(value.as_bytes()), "{value}");
        }
    }
}

//! How many guesses a value needs.

use zxcvbn::zxcvbn;

/// The estimate ends at 2^64, so longer values are estimated in parts.
const PART_CHARS: usize = 16;
/// The estimate counts each character of random text as a factor of ten, except for short words that it contains by chance.
const RANDOM_SHARE: f64 = 0.85;

/// The number of guesses for random text of which `known` characters are known, as a power of two. `None` if the value
/// contains words, names, dates, repetitions or patterns on the keyboard.
pub(crate) fn bits(value: &str, known: usize) -> Option<f64> {
    let chars: Vec<char> = value.chars().collect();
    let parts = chars.chunks(PART_CHARS).map(String::from_iter);
    let digits: f64 = parts.map(|part| zxcvbn(&part, &[]).guesses_log10()).sum();
    let number = |count: usize| f64::from(u32::try_from(count).unwrap_or(u32::MAX));
    let unknown = number(chars.len().saturating_sub(known));
    (digits >= number(chars.len()) * RANDOM_SHARE).then(|| unknown * alphabet(value).log2())
}

/// How many characters the value could have been made of.
fn alphabet(value: &str) -> f64 {
    let is_plain = |c: char| c.is_ascii_hexdigit() || c == '-';
    let has = |kind: fn(char) -> bool| value.contains(kind);
    let (lower, upper) = (has(|c| c.is_ascii_lowercase()), has(|c| c.is_ascii_uppercase()));
    let digits = if has(|c| c.is_ascii_digit()) { 10.0 } else { 0.0 };
    if value.chars().all(is_plain) && !(lower && upper) {
        return if lower || upper { 16.0 } else { 10.0 };
    }
    let letters = |present: bool| if present { 26.0 } else { 0.0 };
    let others = if has(|c| !c.is_ascii_alphanumeric()) { 4.0 } else { 0.0 };
    f64::max(digits + letters(lower) + letters(upper) + others, 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_values_need_more_guesses_than_chosen_ones() {
        for strong in [
            "9f86d081884c7d659a2feaa0c55ad015",
            "Zk3vQ9xTLm2wRt8yPq",
            "8a6e0804-2bd0-4672-b79d-d97027f9071a",
        ] {
            let bits = bits(strong, 0);
            assert!(bits.is_some_and(|bits| bits >= 70.0), "{strong}: {bits:?}");
        }
        for weak in [
            "Summer2024!Summer2024!",
            "correct horse battery staple",
            "aaaaaaaaaaaaaaaaaaaaaaaa",
            "postgres.example.com",
            "P@ssw0rd-P@ssw0rd",
            "1234567890123456",
        ] {
            let bits = bits(weak, 0);
            assert!(bits.is_none_or(|bits| bits < 70.0), "{weak}: {bits:?}");
        }
    }
}

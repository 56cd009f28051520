//! Canaries: random text in every value and name, so that a byte search finds any leak.
//!
//! A canary consists of letters and digits and depends only on the seed.

use crate::rng::Rng;

/// Length of a canary.
const MARK_BYTES: usize = 20;
const ALPHABET: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";

/// The canaries of a run.
pub(crate) struct CanaryText {
    value: String,
    name: String,
}

impl CanaryText {
    pub(crate) fn new(seed: u64) -> Self {
        let rng = Rng::new(seed, "canaries");
        let mark = || -> String {
            (0..MARK_BYTES).filter_map(|_| rng.pick(ALPHABET)).map(char::from).collect()
        };
        Self { value: mark(), name: mark() }
    }

    /// The text of a value: its number between canaries.
    pub(crate) fn value(&self, number: u64) -> String {
        let mark = &self.value;
        format!("{mark}-{number}-{mark}-{mark}")
    }

    /// The number of a value. `None` unless the text is complete and unchanged.
    pub(crate) fn number(&self, text: &str) -> Option<u64> {
        let number = text.split('-').nth(1)?.parse().ok()?;
        (self.value(number) == text).then_some(number)
    }

    /// A path component with the canary.
    pub(crate) fn name(&self, what: &str) -> String {
        format!("{what}-{}", self.name)
    }

    /// The path component of a key.
    pub(crate) fn key(&self, key: u64) -> String {
        format!("{}-{key}", self.name)
    }

    /// The key of a path component.
    pub(crate) fn key_of(&self, component: &str) -> Option<u64> {
        component.strip_prefix(&self.name)?.strip_prefix('-')?.parse().ok()
    }

    /// The canaries themselves.
    pub(crate) fn canaries(&self) -> [Vec<u8>; 2] {
        [self.value.clone().into_bytes(), self.name.clone().into_bytes()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_and_names_map_to_their_numbers() {
        let canary_text = CanaryText::new(1);
        let text = canary_text.value(7 << 24 | 9);
        assert_eq!(canary_text.number(&text), Some(7 << 24 | 9));
        assert_eq!(canary_text.key_of(&canary_text.key(12)), Some(12));
        assert_eq!(canary_text.key_of(&CanaryText::new(2).key(12)), None);
        assert_eq!(canary_text.number(&canary_text.key(12)), None);
    }

    #[test]
    fn changed_or_truncated_values_are_rejected() {
        let canary_text = CanaryText::new(1);
        let text = canary_text.value(7);
        for place in 0..text.len() {
            assert_eq!(canary_text.number(&text[..place]), None, "cut at {place}");
            let mut altered = text.clone().into_bytes();
            altered[place] ^= 1;
            let altered = String::from_utf8(altered).unwrap();
            assert_ne!(canary_text.number(&altered), Some(7), "altered at {place}");
        }
        assert_eq!(canary_text.number(&format!("{text}x")), None);
        assert_eq!(canary_text.number(&text.replacen("-7-", "-+7-", 1)), None);
    }

    #[test]
    fn every_value_and_name_contains_a_canary() {
        let canary_text = CanaryText::new(3);
        let [value, name] = canary_text.canaries().map(|mark| String::from_utf8(mark).unwrap());
        assert!(value.len() >= 16 && name.len() >= 16);
        assert!(canary_text.value(1).contains(&value) && canary_text.key(1).contains(&name));
        assert!(canary_text.name("folder").contains(&name));
    }
}

//! Keys and the codes that they generate.

use crate::code::{self, Algorithm};
use crate::png;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use data_encoding::BASE32_NOPAD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

/// The characters that are escaped in the issuer and the account name of a URL.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'@');

/// A key with its settings. The serde representation is a storage format.
///
/// Has no `Debug`, because it contains the key.
#[derive(Clone, Serialize, Deserialize, Zeroize, ZeroizeOnDrop)]
pub struct Key {
    /// The key itself.
    pub secret: Vec<u8>,
    /// Name of the service.
    #[zeroize(skip)]
    pub issuer: String,
    /// Name of the account.
    #[zeroize(skip)]
    pub account: String,
    /// Time step in seconds, at least 1.
    pub period_s: u64,
    /// The hash function.
    #[zeroize(skip)]
    pub algorithm: Algorithm,
    /// Number of digits of a code, at most 9.
    pub digits: u32,
    /// Number of time steps before and after the current one whose codes are accepted.
    pub skew: u64,
    /// The first time step whose code is still accepted: the one after the last accepted code.
    pub next_step: u64,
}

/// The result of [`Key::redeem`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Redeemed {
    /// The code is valid and was not used before.
    Accepted,
    /// The code, or a later one, was already used.
    Used,
    /// The code is wrong.
    Wrong,
}

impl Key {
    /// The time step at a time in milliseconds since the Unix epoch.
    #[must_use]
    pub const fn step(&self, now_ms: u64) -> u64 {
        now_ms / 1000 / self.period_s
    }

    /// The code at a time in milliseconds since the Unix epoch.
    #[must_use]
    pub fn code(&self, now_ms: u64) -> String {
        self.code_at(self.step(now_ms))
    }

    fn code_at(&self, step: u64) -> String {
        code::code(&self.secret, self.algorithm, step, self.digits)
    }

    /// Checks a code and marks it as used. Spaces in the code are ignored. What is marked is the time step, so a code
    /// cannot be used again in another spelling.
    pub fn redeem(&mut self, code: &str, now_ms: u64) -> Redeemed {
        let code: Zeroizing<String> =
            Zeroizing::new(code.chars().filter(|c| !c.is_whitespace()).collect());
        let now = self.step(now_ms);
        let mut steps = now.saturating_sub(self.skew)..=now.saturating_add(self.skew);
        let is_it = |step: &u64| bool::from(self.code_at(*step).as_bytes().ct_eq(code.as_bytes()));
        match steps.rfind(is_it) {
            None => Redeemed::Wrong,
            Some(step) if step < self.next_step => Redeemed::Used,
            Some(step) => {
                self.next_step = step + 1;
                Redeemed::Accepted
            }
        }
    }

    /// The `otpauth://` URL from which authenticator apps import the key.
    #[must_use]
    pub fn url(&self) -> Zeroizing<String> {
        let encode = |text: &str| utf8_percent_encode(text, ESCAPED).to_string();
        let secret = Zeroizing::new(BASE32_NOPAD.encode(&self.secret));
        Zeroizing::new(format!(
            "otpauth://totp/{issuer}:{account}?algorithm={algorithm}&digits={digits}&issuer={issuer}&period={period}&secret={secret}",
            issuer = encode(&self.issuer),
            account = encode(&self.account),
            algorithm = self.algorithm.name(),
            digits = self.digits,
            period = self.period_s,
            secret = secret.as_str(),
        ))
    }

    /// The URL as a QR code: a PNG image in base 64, about `size` pixels wide; empty if the size is 0. `None` if the
    /// URL is too long for a QR code.
    #[must_use]
    pub fn barcode(&self, size: usize) -> Option<String> {
        if size == 0 {
            return Some(String::new());
        }
        png::qr_code(&self.url(), size).map(|image| STANDARD.encode(image))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn used_code_is_refused_in_every_spelling() {
        let mut key = Key {
            secret: b"12345678901234567890".to_vec(),
            issuer: "a".to_owned(),
            account: "b".to_owned(),
            period_s: 30,
            algorithm: Algorithm::Sha1,
            digits: 6,
            skew: 1,
            next_step: 0,
        };
        let now_ms = 59_000;
        let before = key.code(now_ms - 30_000);
        assert_eq!(key.code(now_ms), "287082");
        assert_eq!(key.redeem("287081", now_ms), Redeemed::Wrong);
        assert_eq!(key.redeem("", now_ms), Redeemed::Wrong);
        assert_eq!(key.redeem(" 287 082\n", now_ms), Redeemed::Accepted);
        for spelling in ["287082", "287082 ", "\u{a0}287082", "287\u{2003}082"] {
            assert_eq!(key.redeem(spelling, now_ms), Redeemed::Used);
        }
        assert_eq!(key.redeem(&before, now_ms), Redeemed::Used);
        // Accepted one step later, but not two.
        let late = key.code(now_ms + 30_000);
        assert_eq!(key.redeem(&late, now_ms + 90_000), Redeemed::Wrong);
        assert_eq!(key.redeem(&late, now_ms + 60_000), Redeemed::Accepted);
    }
}

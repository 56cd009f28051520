//! Time-based one-time passwords (RFC 4226, RFC 6238), for the TOTP engine and for multi-factor login.

mod code;
mod key;
mod png;

pub use code::Algorithm;
pub use key::{Key, Redeemed};

/// Minimum and maximum length of a key in bytes. Many services use 80-bit keys.
pub const KEY_BYTES: std::ops::RangeInclusive<usize> = 10..=128;
/// Maximum period of a TOTP key in seconds.
pub const PERIOD_S_MAX: u64 = 24 * 60 * 60;
/// Maximum width of the QR code of a TOTP key in pixels.
pub const QR_SIZE_MAX: usize = 1024;

//! Sprig's encodings and hashes.

use crate::template::json::{self, Style};
use crate::template::library::{Pure, done};
use crate::template::text;
use base64::Engine as _;
use base64::alphabet;
use base64::engine::general_purpose::STANDARD;
use data_encoding::BASE32;
use sha1::Sha1;
use sha2::{Digest as _, Sha256, Sha512};

/// Go's default.
const BCRYPT_COST: u32 = 10;

pub(super) const ALL: &[Pure] = &[
    ("b64enc", "s", |c| done(STANDARD.encode(c.bytes(0)))),
    ("b64dec", "s", |c| text::from_base64(c, &alphabet::STANDARD)),
    ("b32enc", "s", |c| done(BASE32.encode(c.bytes(0)))),
    ("b32dec", "s", |c| {
        let decoded = BASE32.decode(&text::in_one_line(c));
        done(decoded.map_err(|_| "the text is not base32")?)
    }),
    ("sha1sum", "s", |c| done(hex::encode(Sha1::digest(c.bytes(0))))),
    ("sha256sum", "s", |c| done(hex::encode(Sha256::digest(c.bytes(0))))),
    ("sha512sum", "s", |c| done(hex::encode(Sha512::digest(c.bytes(0))))),
    ("adler32sum", "s", |c| done(adler2::adler32_slice(c.bytes(0)).to_string())),
    ("bcrypt", "s", |c| done(bcrypt(c.bytes(0))?)),
    ("htpasswd", "ss", |c| match c.text(0)? {
        user if user.contains(':') => Err("the username contains a colon".into()),
        user => done(format!("{user}:{}", bcrypt(c.bytes(1))?)),
    }),
    ("fromJson mustFromJson", "s", |c| json::read(c.text(0)?)),
    ("toJson mustToJson", "a", |c| json::write(c, Style::Compact, true)),
    ("toPrettyJson mustToPrettyJson", "a", |c| json::write(c, Style::Pretty, true)),
    ("toRawJson mustToRawJson", "a", |c| json::write(c, Style::Compact, false)),
];

fn bcrypt(password: &[u8]) -> Result<String, &'static str> {
    if password.len() > 72 {
        return Err("the password is longer than 72 bytes");
    }
    let hash = bcrypt::hash_with_result(password, BCRYPT_COST)
        .map_err(|_| "the password cannot be hashed")?;
    Ok(hash.format_for_version(bcrypt::Version::TwoA))
}

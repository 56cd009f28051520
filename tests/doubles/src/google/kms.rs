//! Cloud KMS, with one key. It verifies and sends checksums as its REST reference describes.

use super::{Answer, error};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};

pub(super) const KEY: &str = "projects/proj/locations/global/keyRings/ring/cryptoKeys/unseal";

/// What happens to data on its way.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// The checksums of a request do not arrive.
    ChecksumLost,
    /// A bit of the response changes.
    Response,
}

/// CRC32C (RFC 3720, appendix B.4).
fn checksum(bytes: &[u8]) -> String {
    let mut crc = u32::MAX;
    for byte in bytes {
        crc ^= u32::from(*byte);
        for _ in 0..8 {
            crc = (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78);
        }
    }
    (!crc).to_string()
}

pub(super) fn answer(action: &str, body: &Json, damage: Option<Damage>) -> Answer {
    let given = |name: &str| {
        let bytes = STANDARD.decode(body[name].as_str().unwrap()).unwrap();
        assert_eq!(body[format!("{name}Crc32c")], checksum(&bytes));
        bytes
    };
    let inverted = |bytes: &[u8]| bytes.iter().map(|byte| !byte).collect::<Vec<u8>>();
    let context = given("additionalAuthenticatedData");
    let (field, mut bytes, mut answer) = if action == "encrypt" {
        let is_verified = damage != Some(Damage::ChecksumLost);
        let answer = json!({
            "name": format!("{KEY}/cryptoKeyVersions/1"), "verifiedPlaintextCrc32c": is_verified,
            "verifiedAdditionalAuthenticatedDataCrc32c": is_verified,
        });
        ("ciphertext", [context, inverted(&given("plaintext"))].concat(), answer)
    } else {
        let ciphertext = given("ciphertext");
        let Some(rest) = ciphertext.strip_prefix(context.as_slice()) else {
            return error(400, "Decryption failed: the ciphertext is invalid.");
        };
        ("plaintext", inverted(rest), json!({ "usedPrimary": true }))
    };
    answer[format!("{field}Crc32c")] = checksum(&bytes).into();
    bytes[0] ^= u8::from(damage == Some(Damage::Response));
    answer[field] = STANDARD.encode(bytes).into();
    (200, answer)
}

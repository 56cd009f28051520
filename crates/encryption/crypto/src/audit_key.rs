//! The keys that audit devices and signed reports derive from the audit key.

use hmac::{Hmac, KeyInit, Mac};
use holdfast_memory::SecretKey;
use sha2::Sha256;
use zeroize::Zeroizing;

/// Derives those keys, and hides the audit key itself, which also authenticates snapshots.
#[derive(Clone, Copy)]
pub struct AuditKey<'a>(&'a SecretKey);

impl<'a> AuditKey<'a> {
    /// Wraps the audit key.
    #[must_use]
    pub const fn new(key: &'a SecretKey) -> Self {
        Self(key)
    }

    /// The HMAC key of the audit device with this accessor.
    #[must_use]
    pub fn for_device(self, accessor: &str) -> Zeroizing<[u8; 32]> {
        self.derive(b"holdfast/v1/audit-device/", accessor)
    }

    /// The Ed25519 seed for reports and transcripts.
    #[must_use]
    pub fn signing_seed(self) -> Zeroizing<[u8; 32]> {
        self.derive(b"holdfast/v1/report-signature", "")
    }

    fn derive(self, label: &[u8], subject: &str) -> Zeroizing<[u8; 32]> {
        let mut mac = Hmac::<Sha256>::new_from_slice(self.0.expose()).expect("HMAC takes any key");
        mac.update(label);
        mac.update(subject.as_bytes());
        Zeroizing::new(mac.finalize().into_bytes().into())
    }
}

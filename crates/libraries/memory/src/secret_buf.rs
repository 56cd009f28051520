//! Plaintext of any length.

use std::ops::Deref;
use zeroize::Zeroizing;

/// Plaintext on the heap, wiped on drop. It cannot grow, so it leaves no copies in freed memory.
pub struct SecretBuf(Zeroizing<Vec<u8>>);

impl SecretBuf {
    /// Copies the bytes.
    #[must_use]
    pub fn copy_of(bytes: &[u8]) -> Self {
        Self(Zeroizing::new(bytes.to_vec()))
    }

    /// The bytes. Reserve enough capacity before growing the `Vec`: reallocation does not wipe the old block.
    #[must_use]
    pub fn into_inner(self) -> Zeroizing<Vec<u8>> {
        self.0
    }
}

impl From<Vec<u8>> for SecretBuf {
    fn from(bytes: Vec<u8>) -> Self {
        Self(Zeroizing::new(bytes))
    }
}

impl From<Zeroizing<Vec<u8>>> for SecretBuf {
    fn from(bytes: Zeroizing<Vec<u8>>) -> Self {
        Self(bytes)
    }
}

impl Deref for SecretBuf {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for SecretBuf {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_returns_its_contents() {
        let buffer = SecretBuf::copy_of(b"plain");
        assert_eq!(&*buffer, b"plain");
        assert_eq!(*buffer.into_inner(), b"plain".to_vec());
        assert_eq!(SecretBuf::from(vec![1, 2]).as_ref(), [1, 2]);
    }
}

//! A value in locked memory.

#![expect(unsafe_code, reason = "owns a slot of the slab through a raw pointer")]

use crate::slab::{SLOT_BYTES_MAX, allocate, free, slot_bytes};
use std::alloc::Layout;
use std::ptr::NonNull;

/// A value of at most 4 KiB in locked memory. On drop, its destructor runs and the memory is wiped.
///
/// It is for secrets that are not plain bytes, such as a prepared cipher. The value must not point to secrets
/// elsewhere. Moving the value in leaves a copy on the stack. For plain bytes, [`SecretBytes`](crate::SecretBytes)
/// avoids that.
pub struct SecretBox<T> {
    value: NonNull<T>,
}

// SAFETY: like `Box`, it owns its value and gives access only through borrows of itself.
unsafe impl<T: Send> Send for SecretBox<T> {}
// SAFETY: as above. A shared borrow gives only shared access.
unsafe impl<T: Sync> Sync for SecretBox<T> {}

impl<T> SecretBox<T> {
    const LAYOUT: Layout = {
        let layout = Layout::new::<T>();
        assert!(slot_bytes(layout) <= SLOT_BYTES_MAX, "the value exceeds the largest slot");
        layout
    };

    /// Moves a value into locked memory.
    #[must_use]
    pub fn new(value: T) -> Self {
        let slot = allocate(Self::LAYOUT).cast::<T>();
        // SAFETY: the slot is writable, large and aligned enough for `T`, and used by nothing else.
        unsafe { slot.write(value) };
        Self { value: slot }
    }

    /// The value. Wipe every copy after use.
    #[must_use]
    pub const fn expose(&self) -> &T {
        // SAFETY: the slot contains a valid `T` from `new` until the drop, and `&self` excludes writers.
        unsafe { self.value.as_ref() }
    }

    /// The value, to change in place.
    #[must_use]
    pub const fn expose_mut(&mut self) -> &mut T {
        // SAFETY: the slot contains a valid `T`, and `&mut self` gives exclusive access.
        unsafe { self.value.as_mut() }
    }
}

impl<T> Drop for SecretBox<T> {
    fn drop(&mut self) {
        // SAFETY: the value is valid, and nothing uses it after this.
        unsafe { self.value.drop_in_place() };
        // SAFETY: the slot came from `allocate` with this layout, and its value has been dropped.
        unsafe { free(self.value.cast(), Self::LAYOUT) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    /// No other test uses slots of 2 KiB, so the freed slot is not reused while this test reads it.
    #[test]
    fn dropped_value_is_wiped() {
        let mut secret = SecretBox::new([0xa5u8; 1500]);
        secret.expose_mut()[7] = 1;
        let at = secret.value;
        assert_eq!(secret.expose()[..9], [0xa5, 0xa5, 0xa5, 0xa5, 0xa5, 0xa5, 0xa5, 1, 0xa5]);
        drop(secret);
        // SAFETY: key pages are never unmapped, and no other test uses slots of this size.
        let left = unsafe { std::slice::from_raw_parts(at.as_ptr().cast::<u8>(), 2048) };
        assert!(left.iter().all(|byte| *byte == 0), "the secret was not wiped");
        let next = SecretBox::new([1u8; 1025]);
        assert_eq!(next.value.cast::<u8>(), at.cast::<u8>(), "the slot is reused");
    }

    #[test]
    fn value_is_dropped_once() {
        let inner = Arc::new(());
        let secret = SecretBox::new(Arc::clone(&inner));
        assert_eq!(Arc::strong_count(&inner), 2);
        drop(secret);
        assert_eq!(Arc::strong_count(&inner), 1);
    }
}

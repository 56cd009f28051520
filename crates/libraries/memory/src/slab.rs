//! Allocates slots in locked pages.
//!
//! The default limit of locked memory is 8 MiB, so keys share pages. Slot sizes are powers of two. A freed slot is
//! wiped and then reused for the next secret of its size. Free slots contain only zeros.

#![expect(unsafe_code, reason = "divides mapped pages into slots and wipes them")]

use crate::protection::{Protection, RUN_BYTES};
use crate::{explicit_bzero, map_run};
use std::alloc::{Layout, handle_alloc_error};
use std::ptr::NonNull;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Minimum size in bytes of an allocation in locked memory: one 256-bit key.
const SLOT_BYTES_MIN: usize = 32;
/// Maximum size in bytes of an allocation in locked memory. The largest cipher needs about 1 KiB.
pub(crate) const SLOT_BYTES_MAX: usize = 4096;
/// 32, 64, … 4096.
const SIZES: usize = (SLOT_BYTES_MAX / SLOT_BYTES_MIN).ilog2() as usize + 1;
/// Slots of one size are allocated in pages of this size.
const PAGE_BYTES: usize = SLOT_BYTES_MAX;

/// A free slot.
struct Slot(NonNull<u8>);

// SAFETY: a slot in the slab is free memory that no thread uses, so its address can be sent to any thread.
unsafe impl Send for Slot {}

struct Slab {
    free: [Vec<Slot>; SIZES],
    pages: Vec<Slot>,
    worst: Option<Protection>,
}

/// Global, because a secret has to find its slab when it is dropped.
static SLAB: Mutex<Slab> =
    Mutex::new(Slab { free: [const { Vec::new() }; SIZES], pages: Vec::new(), worst: None });

fn slab() -> MutexGuard<'static, Slab> {
    // Only a failed allocation can panic while the lock is held, and the lists are consistent then.
    SLAB.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The worst protection of all key pages mapped so far. Maps the first pages if there are none.
#[must_use]
pub fn protection() -> Protection {
    let mut slab = slab();
    if slab.worst.is_none() {
        slab.grow();
    }
    slab.worst.unwrap_or(Protection::Unlocked)
}

/// The size of the slot for a layout.
pub(crate) const fn slot_bytes(layout: Layout) -> usize {
    let least = if layout.size() > layout.align() { layout.size() } else { layout.align() };
    if least < SLOT_BYTES_MIN { SLOT_BYTES_MIN } else { least.next_power_of_two() }
}

/// Allocates a zeroed slot for the layout, aligned to the slot's size.
///
/// The layout may need at most [`SLOT_BYTES_MAX`] bytes. Aborts if there is no memory, like every allocation.
pub(crate) fn allocate(layout: Layout) -> NonNull<u8> {
    let mut slab = slab();
    let bytes = slot_bytes(layout);
    let size = size_index(bytes);
    if slab.free[size].is_empty() {
        slab.divide_page(size, bytes);
    }
    slab.free[size].pop().unwrap_or_else(|| handle_alloc_error(layout)).0
}

/// Wipes and frees a slot.
///
/// # Safety
/// `start` must come from [`allocate`] with this layout, must not have been freed, and must not be used any more.
pub(crate) unsafe fn free(start: NonNull<u8>, layout: Layout) {
    let bytes = slot_bytes(layout);
    // SAFETY: the slot is `bytes` long and writable, and the caller no longer uses it.
    unsafe { explicit_bzero(start.as_ptr().cast(), bytes) };
    slab().free[size_index(bytes)].push(Slot(start));
}

const fn size_index(bytes: usize) -> usize {
    (bytes / SLOT_BYTES_MIN).ilog2() as usize
}

impl Slab {
    fn divide_page(&mut self, size: usize, bytes: usize) {
        if self.pages.is_empty() {
            self.grow();
        }
        let Some(page) = self.pages.pop() else { return };
        // Lowest address last, so that slots are allocated in order.
        for at in (0..PAGE_BYTES).step_by(bytes).rev() {
            // SAFETY: `at` is less than the page's length, so the slot is inside the page, which is never unmapped.
            self.free[size].push(Slot(unsafe { page.0.add(at) }));
        }
    }

    fn grow(&mut self) {
        let Some(run) = map_run() else { return };
        self.worst = self.worst.max(Some(run.protection));
        for at in (0..RUN_BYTES).step_by(PAGE_BYTES).rev() {
            // SAFETY: `at` is less than the run's length, so the page is inside the run, which is never unmapped.
            self.pages.push(Slot(unsafe { run.start.add(at) }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slot_sizes_are_powers_of_two() {
        let slot =
            |size, align| slot_bytes(Layout::from_size_align(size, align).expect("a valid layout"));
        assert_eq!(slot(1, 1), 32);
        assert_eq!(slot(32, 1), 32);
        assert_eq!(slot(33, 1), 64);
        assert_eq!(slot(40, 64), 64);
        assert_eq!(slot(4096, 16), 4096);
        assert_eq!(size_index(32), 0);
        assert_eq!(size_index(4096), SIZES - 1);
    }

    #[test]
    fn slots_are_distinct_and_aligned() {
        let layout = Layout::new::<[u8; 200]>();
        let slots: Vec<_> = (0..100).map(|_| allocate(layout)).collect();
        let mut starts: Vec<_> = slots.iter().map(|slot| slot.as_ptr().addr()).collect();
        starts.sort_unstable();
        assert!(starts.windows(2).all(|pair| pair[1] - pair[0] >= 256));
        assert!(starts.iter().all(|start| start % 256 == 0));
        for slot in slots {
            // SAFETY: allocated above with this layout and not used elsewhere.
            unsafe { free(slot, layout) };
        }
    }
}

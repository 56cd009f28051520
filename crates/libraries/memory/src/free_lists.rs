//! Blocks that a thread has freed and can use again without asking the system's allocator.
//!
//! glibc keeps only seven blocks of each size for a thread, and none over 1 KiB. A request frees hundreds at once.

#![expect(unsafe_code, reason = "links free blocks through their first bytes")]

use std::alloc::{GlobalAlloc as _, Layout, System};
use std::cell::Cell;
use std::ptr::null_mut;

/// Alignment of all kept blocks, and the step between small sizes.
const STEP: usize = 16;
/// Up to this size there is a list for each step, above it four for each doubling.
const SMALL: usize = 128;
/// Larger blocks are not kept.
const LARGEST: usize = 16 << 10;
const LISTS: usize = Class::of_size(LARGEST).list + 1;
/// A list keeps at most this many bytes, so a thread keeps at most about 2 MiB.
const LIST_BYTES: usize = 64 << 10;

/// Sizes that share a list, and get blocks of the largest of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Class {
    list: usize,
    size: usize,
}

impl Class {
    /// `None` for blocks that are not kept.
    #[inline]
    pub(crate) fn of(layout: Layout) -> Option<Self> {
        let is_kept = (1..=LARGEST).contains(&layout.size()) && layout.align() <= STEP;
        // Elsewhere, thread-local storage may itself allocate.
        (is_kept && cfg!(target_os = "linux")).then(|| Self::of_size(layout.size()))
    }

    #[inline]
    const fn of_size(size: usize) -> Self {
        let shift = (size.wrapping_sub(1) | (SMALL / 2)).ilog2() as usize - 2;
        let steps = size.wrapping_sub(1) >> shift;
        Self { list: steps + 4 * (shift - STEP.ilog2() as usize), size: (steps + 1) << shift }
    }

    /// The layout with which the system allocates and frees the blocks of this class.
    #[inline]
    pub(crate) const fn layout(self) -> Layout {
        // SAFETY: the alignment is a power of two, and the size is at most `LARGEST`.
        unsafe { Layout::from_size_align_unchecked(self.size, STEP) }
    }
}

struct List {
    /// Each block begins with the address of the next one, or null.
    first: Cell<*mut u8>,
    bytes: Cell<usize>,
}

struct Lists([List; LISTS]);

thread_local! {
    static FREE: Lists = const {
        Lists([const { List { first: Cell::new(null_mut()), bytes: Cell::new(0) } }; LISTS])
    };
}

impl Lists {
    #[inline]
    fn take(&self, class: Class) -> *mut u8 {
        let list = &self.0[class.list];
        let block = list.first.get();
        if !block.is_null() {
            // SAFETY: `keep` has written the next address there, and the list owns the block.
            list.first.set(unsafe { block.cast::<*mut u8>().read() });
            list.bytes.set(list.bytes.get() - class.size);
        }
        block
    }
}

impl Drop for Lists {
    fn drop(&mut self) {
        for class in (STEP..=LARGEST).step_by(STEP).map(Class::of_size) {
            while let Some(block) = Some(self.take(class)).filter(|block| !block.is_null()) {
                // SAFETY: the list owned the block, which the system allocated with this layout.
                unsafe { System.dealloc(block, class.layout()) };
            }
        }
    }
}

/// A block that this thread has kept; null if there is none.
#[inline]
pub(crate) fn take(class: Class) -> *mut u8 {
    FREE.try_with(|lists| lists.take(class)).unwrap_or_default()
}

/// Keeps a block for this thread. False if its list is full or the thread is ending: then the caller still owns it.
///
/// # Safety
/// The system must have allocated the block with the layout of the class, and nothing may use it any more.
#[inline]
pub(crate) unsafe fn keep(block: *mut u8, class: Class) -> bool {
    let kept = FREE.try_with(|lists| {
        let list = &lists.0[class.list];
        let bytes = list.bytes.get() + class.size;
        if bytes > LIST_BYTES {
            return false;
        }
        // SAFETY: the block is unused, and its size and alignment are at least those of an address.
        unsafe { block.cast::<*mut u8>().write(list.first.get()) };
        list.first.set(block);
        list.bytes.set(bytes);
        true
    });
    kept.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_list_has_one_size_that_fits_its_requests() {
        let mut last = Class::of_size(1);
        assert_eq!(last, Class { list: 0, size: STEP });
        for size in 2..=LARGEST {
            let class = Class::of_size(size);
            let expected_list = last.list + usize::from(size > last.size);
            assert_eq!(class.list, expected_list, "{size}");
            assert!(class.list > last.list || class == last, "{size}");
            assert!((size..size + STEP.max(size / 4 + 1)).contains(&class.size), "{size}");
            last = class;
        }
        assert_eq!(last.list + 1, LISTS);
    }

    #[test]
    fn list_is_limited_and_returns_what_it_kept() {
        let class = Class::of_size(LARGEST);
        let mut kept = Vec::new();
        // SAFETY: each block has the layout of the class, and is freed once.
        unsafe {
            loop {
                let block = System.alloc(class.layout());
                if !keep(block, class) {
                    System.dealloc(block, class.layout());
                    break;
                }
                kept.push(block);
            }
            assert_eq!(kept.len(), LIST_BYTES / LARGEST);
            while let Some(block) = kept.pop() {
                assert_eq!(take(class), block);
                System.dealloc(block, class.layout());
            }
        }
        assert!(take(class).is_null());
    }
}

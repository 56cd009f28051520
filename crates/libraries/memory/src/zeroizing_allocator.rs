//! An allocator that wipes memory before it is freed.

#![expect(unsafe_code, reason = "implements GlobalAlloc")]

use crate::free_lists::{self, Class};
use std::alloc::{GlobalAlloc, Layout, System};

/// The system's allocator, which also wipes every block that is freed or moved. Each thread keeps some wiped blocks
/// for its next allocations.
///
/// This includes memory that types cannot wipe: the old block of a `Vec` that has grown, strings in a JSON parser,
/// buffers of the web server. It does not include memory allocated by C++ code (RocksDB), which contains only
/// ciphertext.
pub struct ZeroizingAllocator;

// SAFETY: `System` allocates and frees every block with the layout of its class, or with the caller's if it has none. A
// block is wiped only when its owner gives it up. The default `realloc` is kept: it allocates a new block, copies the
// contents, and frees (and so wipes) the old block.
unsafe impl GlobalAlloc for ZeroizingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let class = Class::of(layout);
        match class.map(free_lists::take) {
            Some(block) if !block.is_null() => block,
            // SAFETY: the caller's guarantees about `layout` are those that `System` requires.
            _ => unsafe { System.alloc(class.map_or(layout, Class::layout)) },
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: as above.
        unsafe { System.alloc_zeroed(Class::of(layout).map_or(layout, Class::layout)) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // The compiler would remove an ordinary fill before a free.
        // SAFETY: the caller passes an allocated block of `layout.size()` bytes, and has used no others.
        unsafe { crate::explicit_bzero(block.cast(), layout.size()) };
        let class = Class::of(layout);
        // SAFETY: the block came from `System` with this layout, and the caller gives it up.
        unsafe {
            if !class.is_some_and(|class| free_lists::keep(block, class)) {
                System.dealloc(block, class.map_or(layout, Class::layout));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_that_is_used_again_was_wiped() {
        let layout = Layout::from_size_align(2000, 8).expect("a valid layout");
        // SAFETY: the layout is not empty. The block is read only where it was written, and freed once each time.
        unsafe {
            let block = ZeroizingAllocator.alloc(layout);
            block.write_bytes(0x5a, 2000);
            ZeroizingAllocator.dealloc(block, layout);
            assert_eq!(ZeroizingAllocator.alloc(layout), block);
            // The first bytes held the address of the next free block.
            assert_eq!(std::slice::from_raw_parts(block.add(8), 1992), [0; 1992]);
            ZeroizingAllocator.dealloc(block, layout);
        }
    }

    #[test]
    fn realloc_keeps_the_contents() {
        let layout = Layout::from_size_align(64, 16).expect("a valid layout");
        // SAFETY: the layout is not empty. The block is used within its size, grown once and freed once.
        unsafe {
            let block = ZeroizingAllocator.alloc(layout);
            assert!(!block.is_null());
            block.write_bytes(0x5a, 64);
            let grown = ZeroizingAllocator.realloc(block, layout, 4096);
            assert!(!grown.is_null());
            assert_eq!(std::slice::from_raw_parts(grown, 64), [0x5a; 64]);
            let layout = Layout::from_size_align(4096, 16).expect("a valid layout");
            ZeroizingAllocator.dealloc(grown, layout);
        }
    }
}

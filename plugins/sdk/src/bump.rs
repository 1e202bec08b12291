//! A bump allocator, for a policy whose memory lasts for only one call.
//!
//! Rust's default allocator begins with `memory.grow`, which doubles the cost of a call. This
//! allocator hands out consecutive blocks, starting in the pages that the module already has. It
//! reuses memory only when the newest block is freed.

use std::alloc::Layout;
use std::ops::Range;

/// The first aligned block at or after `next`, unless it leaves the address space.
fn place(next: usize, layout: Layout) -> Option<Range<usize>> {
    let mask = layout.align() - 1;
    let start = next.checked_add(mask)? & !mask;
    Some(start..start.checked_add(layout.size())?)
}

#[cfg(target_arch = "wasm32")]
mod global {
    use std::alloc::{GlobalAlloc, Layout};
    use std::arch::wasm32::{memory_grow, memory_size};
    use std::ptr::null_mut;
    use std::sync::atomic::{AtomicPtr, Ordering::Relaxed};

    const PAGE: usize = 65_536;

    unsafe extern "C" {
        /// The first free address. The linker places this symbol after the stack and the static
        /// data.
        static mut __heap_base: u8;
    }

    struct Bump {
        next: AtomicPtr<u8>,
    }

    #[global_allocator]
    static BUMP: Bump = Bump { next: AtomicPtr::new(&raw mut __heap_base) };

    // SAFETY: a policy has one thread, every live block lies below `next`, and the memory is grown
    // to cover a block before the block is returned.
    unsafe impl GlobalAlloc for Bump {
        unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
            let Some(block) = super::place(self.next.load(Relaxed) as usize, layout) else {
                return null_mut();
            };
            let missing = block.end.div_ceil(PAGE).saturating_sub(memory_size(0));
            if missing > 0 && memory_grow(0, missing) == usize::MAX {
                return null_mut();
            }
            self.next.store(block.end as *mut u8, Relaxed);
            block.start as *mut u8
        }

        unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
            if block.wrapping_add(layout.size()) == self.next.load(Relaxed) {
                self.next.store(block, Relaxed);
            }
        }
    }
}

#[test]
fn blocks_are_aligned_and_never_wrap_around() {
    let layout = Layout::from_size_align(16, 8).expect("a legal layout");
    assert_eq!(place(8, layout), Some(8..24));
    assert_eq!(place(9, layout), Some(16..32));
    assert_eq!(place(usize::MAX - 3, layout), None);
    assert_eq!(place(usize::MAX - 15, layout), None);
}

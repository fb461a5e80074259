//! Keeps transparent huge pages out of the heap, except in the store.
//!
//! mimalloc asks for them. They suit a store under load, but each thread of a small process then occupies 2 MiB or more.
//! Child processes would inherit `PR_SET_THP_DISABLE`, which `MIMALLOC_ALLOW_THP=0` also sets, and nginx or a database under
//! `--exec` must keep the system's setting. So that flag is set only until the command is known. From then on, `madvise` covers
//! the first GiB of the heap, which the allocator has reserved by then.
//!
//! If a call fails, the process only needs more memory.

#![expect(unsafe_code, reason = "Rust's library has no interface to madvise")]

use std::ffi::{c_int, c_void};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use procfs::process::{MemoryMap, Process};
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

const MADV_NOHUGEPAGE: c_int = 15;

/// The usual size of a huge page. A smaller mapping cannot contain one.
const HUGE_PAGE_BYTES: usize = 2 << 20;

/// False if the parent process had disabled huge pages, which then stay disabled.
static IS_SUSPENDED: AtomicBool = AtomicBool::new(false);

/// Runs before `main`. The allocator's constructor has priority 101 and runs earlier, but the large heap is reserved only later.
#[used]
#[unsafe(link_section = ".init_array.00200")]
static SUSPEND: extern "C" fn() = suspend;

unsafe extern "C" {
    fn madvise(start: *mut c_void, bytes: usize, advice: c_int) -> c_int;
}

/// Must not allocate.
extern "C" fn suspend() {
    let is_suspended = transparent_huge_pages_are_disabled() == Ok(false)
        && disable_transparent_huge_pages(true).is_ok();
    IS_SUSPENDED.store(is_suspended, Ordering::Relaxed);
}

/// Restores the inherited setting. Call this before starting any child process.
pub(crate) fn settle(are_wanted: bool) {
    if !IS_SUSPENDED.load(Ordering::Relaxed) {
        return;
    }
    if !are_wanted {
        let maps = Process::myself().and_then(|own| own.maps());
        for range in maps.iter().flatten().filter_map(large_anonymous_range) {
            let start = std::ptr::without_provenance_mut(range.start);
            // SAFETY: this advice changes neither the content of the memory nor the access to it.
            unsafe { madvise(start, range.len(), MADV_NOHUGEPAGE) };
        }
    }
    let _ = disable_transparent_huge_pages(false);
}

fn large_anonymous_range(map: &MemoryMap) -> Option<Range<usize>> {
    let range = map.address.0.try_into().ok()?..map.address.1.try_into().ok()?;
    (map.inode == 0 && range.len() >= HUGE_PAGE_BYTES).then_some(range)
}

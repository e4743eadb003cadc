//! Returns freed heap memory to the operating system.
//!
//! glibc keeps freed memory that lies below memory in use. A key-value member that had stored and compacted 250,000
//! values kept 110 MiB, of which it used 50.
//!
//! This is the product's only crate with `unsafe` code.

/// Returns free memory to the operating system. Threads that allocate meanwhile may block: about 10 ms with 100 MiB in
/// use, and 100 ms with 1 GiB. Does nothing without glibc, since other allocators do this themselves.
pub fn give_back() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `malloc_trim` takes no pointer, and glibc locks the arenas that it changes.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Makes each freed block of 260 KiB or more go back at once. glibc otherwise keeps blocks of up to 32 MiB for the thread
/// that allocated them, so that each thread would hold a memory budget of its own. The limit is just above a file's
/// chunk of 256 KiB, whose reuse saves page faults. Does nothing without glibc.
pub fn give_large_blocks_back() {
    #[cfg(target_env = "gnu")]
    // SAFETY: `mallopt` takes no pointer, and glibc changes these two thresholds itself while other threads allocate.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, 260 << 10);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 1 << 20);
    }
}

#[cfg(all(test, target_env = "gnu"))]
mod tests {
    use super::*;

    fn resident_pages() -> usize {
        let sizes = std::fs::read_to_string("/proc/self/statm").unwrap();
        sizes.split(' ').nth(1).unwrap().parse().unwrap()
    }

    #[test]
    fn free_memory_below_memory_in_use_goes_back() {
        let mut blocks: Vec<_> = (0..100_000).map(|_| vec![1_u8; 500]).collect();
        let mut number = 0;
        blocks.retain(|_| {
            number += 1;
            number % 1000 == 0
        });
        let before = resident_pages();
        give_back();
        let after = resident_pages();
        assert!(
            after < before / 2,
            "{after} of {before} pages are left, with {} blocks",
            blocks.len()
        );
    }
}

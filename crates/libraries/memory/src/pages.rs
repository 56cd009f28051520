//! Maps pages for secrets.
//!
//! Each run of pages has an inaccessible guard area on both sides, is excluded from core dumps and is not copied to
//! child processes. Runs are never unmapped, because `slab` reuses their slots.

#![expect(unsafe_code, reason = "maps and locks pages; nothing safe offers that")]

use crate::protection::{Protection, RUN_BYTES, Run};
use std::ptr::{self, NonNull};

/// Minimum size in bytes of a memory page on supported systems.
const PAGE_BYTES_MIN: usize = 4 * 1024;

/// Maps a run with the best protection available. `None` if there is no memory.
pub(crate) fn map_run() -> Option<Run> {
    let start = reserve_between_guards()?;
    let protection = if map_hidden(start) {
        Protection::MemfdSecret
    } else if !map_at(start, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS, -1) {
        return None;
    } else if lock(start) {
        Protection::Locked
    } else {
        Protection::Unlocked
    };
    for advice in [libc::MADV_DONTDUMP, libc::MADV_DONTFORK] {
        // Fails if the kind of mapping implies the advice or the kernel lacks it. Neither is an error.
        // SAFETY: the advice does not change the contents, and nothing else uses the run yet.
        let _result = unsafe { libc::madvise(start.as_ptr().cast(), RUN_BYTES, advice) };
    }
    Some(Run { start, protection })
}

/// Reserves inaccessible addresses for a run and a guard area on each side. Returns the start of the run.
fn reserve_between_guards() -> Option<NonNull<u8>> {
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
    // A guard area as large as a run consists of whole pages for every page size.
    let bytes = RUN_BYTES * 3;
    // SAFETY: the kernel chooses the address, so the new mapping overlaps no other.
    let mapping = unsafe { libc::mmap(ptr::null_mut(), bytes, libc::PROT_NONE, flags, -1, 0) };
    if mapping == libc::MAP_FAILED {
        return None;
    }
    // SAFETY: the reservation is three runs long, so its second run is inside it.
    NonNull::new(unsafe { mapping.cast::<u8>().add(RUN_BYTES) })
}

/// Maps pages at `start` that the kernel cannot read. Returns false if that is not possible.
fn map_hidden(start: NonNull<u8>) -> bool {
    // SAFETY: memfd_secret takes one flag word and returns a descriptor or -1.
    let fd = unsafe { libc::syscall(libc::SYS_memfd_secret, libc::O_CLOEXEC) };
    let Ok(fd) = libc::c_int::try_from(fd) else {
        return false;
    };
    if fd < 0 {
        return false;
    }
    let sized = libc::off_t::try_from(RUN_BYTES).is_ok_and(|length| {
        // SAFETY: `fd` is a descriptor that this function has opened and owns.
        unsafe { libc::ftruncate(fd, length) == 0 }
    });
    let mapped = sized && map_at(start, libc::MAP_SHARED, fd) && populate(start);
    // SAFETY: this function owns `fd` and does not use it again. The mapping remains without it.
    unsafe { libc::close(fd) };
    mapped
}

/// Allocates all pages of a run. Returns false if the kernel refuses one.
///
/// Newer kernels check `RLIMIT_MEMLOCK` at the first access to a page, not in `mmap`, and count all processes of the
/// user. They refuse our own access with SIGBUS, but that of a system call with an error.
fn populate(start: NonNull<u8>) -> bool {
    (0..RUN_BYTES).step_by(PAGE_BYTES_MIN).all(|offset| {
        // SAFETY: the byte is inside the run, which is not in use yet. It is written only after the kernel wrote it.
        unsafe {
            let byte = start.as_ptr().add(offset);
            let is_allocated = libc::syscall(libc::SYS_getrandom, byte, 1_usize, 0) == 1;
            if is_allocated {
                byte.write(0);
            }
            is_allocated
        }
    })
}

/// Maps writable pages at `start`.
fn map_at(start: NonNull<u8>, flags: libc::c_int, fd: libc::c_int) -> bool {
    let access = libc::PROT_READ | libc::PROT_WRITE;
    let flags = flags | libc::MAP_FIXED;
    // SAFETY: `start` is inside a reservation made above that is not in use yet, so MAP_FIXED replaces no live mapping.
    let at = unsafe { libc::mmap(start.as_ptr().cast(), RUN_BYTES, access, flags, fd, 0) };
    at != libc::MAP_FAILED
}

fn lock(start: NonNull<u8>) -> bool {
    // SAFETY: the run is mapped and not in use yet. Locking does not change its contents.
    unsafe { libc::mlock(start.as_ptr().cast(), RUN_BYTES) == 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::env::current_exe;
    use std::fs::File;
    use std::os::unix::fs::FileExt as _;
    use std::process::Command;

    #[test]
    fn new_run_is_zeroed_and_writable() {
        let run = map_run().expect("memory is available");
        // SAFETY: the run is mapped, RUN_BYTES long, and used only here.
        let bytes = unsafe { std::slice::from_raw_parts_mut(run.start.as_ptr(), RUN_BYTES) };
        assert!(bytes.iter().all(|byte| *byte == 0));
        bytes[0] = 1;
        bytes[RUN_BYTES - 1] = 2;
        assert_eq!((bytes[0], bytes[RUN_BYTES - 1]), (1, 2));
    }

    #[test]
    fn kernel_reports_the_protection() {
        let run = map_run().expect("memory is available");
        let maps = std::fs::read_to_string("/proc/self/smaps").expect("procfs is mounted");
        let head = format!("{:x}-", run.start.as_ptr().addr());
        let entry = maps.split_once(&head).expect("the run is mapped").1;
        let flags = entry.lines().find(|line| line.starts_with("VmFlags:")).expect("has flags");
        let has = |flag: &str| flags.split_whitespace().any(|known| known == flag);
        assert!(has("dd"), "excluded from core dumps: {flags}");
        assert!(has("dc"), "not copied to child processes: {flags}");
        match run.protection {
            Protection::MemfdSecret => {
                let first = entry.lines().next().expect("a first line");
                assert!(first.contains("secretmem"));
            }
            Protection::Locked => assert!(has("lo"), "locked: {flags}"),
            Protection::Unlocked => {}
        }
    }

    /// The 64-bit entry with this index in a table of procfs.
    fn entry(table: &str, index: u64) -> Option<u64> {
        let (table, mut bytes) = (File::open(table).ok()?, [0; 8]);
        table.read_exact_at(&mut bytes, index * 8).ok()?;
        Some(u64::from_ne_bytes(bytes))
    }

    #[test]
    fn protected_pages_are_unevictable() {
        const FRAME_BITS: u64 = (1 << 55) - 1;
        const KPF_UNEVICTABLE: u64 = 1 << 18;
        // New pages wait in a batch of the processor, and get the flag only when that processor empties it.
        // SAFETY: an all-zero set is valid, and the call changes only where this thread runs.
        let pinned = unsafe {
            let mut only: libc::cpu_set_t = std::mem::zeroed();
            libc::CPU_SET(usize::try_from(libc::sched_getcpu()).unwrap(), &mut only);
            libc::sched_setaffinity(0, size_of_val(&only), &raw const only)
        };
        assert_eq!(pinned, 0);
        let run = map_run().expect("memory is available");
        let address = run.start.as_ptr();
        // SAFETY: `sysconf` only returns a number.
        let page_bytes = u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap();
        // Advice empties the batch, but is refused for locked pages. So it is given for a page of the stack.
        let stack = (&raw const pinned).cast_mut();
        let stack = stack.map_addr(|at| at - at % usize::try_from(page_bytes).unwrap());
        // SAFETY: the page is mapped, and the advice does not change its contents.
        let advised = unsafe { libc::madvise(stack.cast(), 1, libc::MADV_COLD) };
        assert_eq!(advised, 0);
        // This swaps out what it can.
        // SAFETY: the run is mapped, and the advice does not change its contents.
        unsafe { libc::madvise(address.cast(), RUN_BYTES, libc::MADV_PAGEOUT) };
        let mapping = entry("/proc/self/pagemap", address.addr() as u64 / page_bytes);
        let flags = mapping.and_then(|mapping| entry("/proc/kpageflags", mapping & FRAME_BITS));
        match flags {
            Some(flags) if run.protection != Protection::Unlocked => {
                assert_ne!(flags & KPF_UNEVICTABLE, 0, "{flags:#x}");
            }
            _ => holdfast_skip::unsupported("the flags of locked pages need root"),
        }
    }

    /// In a child process, because the limit applies to all threads.
    #[test]
    fn run_beyond_the_limit_of_locked_memory_is_usable() {
        let script = r#"ulimit -l 16 && exec "$0" new_run_is_zeroed_and_writable"#;
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(current_exe().unwrap());
        let output = shell.output().unwrap();
        let shown = String::from_utf8_lossy(&output.stdout);
        assert!(shown.contains("1 passed"), "{}: {shown}", output.status);
    }
}

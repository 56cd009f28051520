//! Replaces the wall clock. Other clocks, and with them all timers, are unaffected.

use crate::control::{count, get};
use crate::layout::clock;
use libc::{c_int, c_long, c_void, clockid_t, time_t, timespec, timeval};
use std::ptr;
use std::sync::OnceLock;

const NANOS: i128 = 1_000_000_000;
/// Normal speed in parts per million.
const NORMAL_PPM: i128 = 1_000_000;

type ClockGettime = unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int;

/// libc's function, which avoids the system call.
static ORIGINAL: OnceLock<ClockGettime> = OnceLock::new();

/// Finds libc's function. Called once, before `main`.
pub(crate) fn find_original() {
    // SAFETY: the name ends with a zero byte.
    let found = unsafe { libc::dlsym(libc::RTLD_NEXT, c"clock_gettime".as_ptr()) };
    if !found.is_null() {
        // SAFETY: this is libc's function of this name, which has this type.
        ORIGINAL.get_or_init(|| unsafe { std::mem::transmute::<*mut c_void, ClockGettime>(found) });
    }
}

fn nanos(time: timespec) -> i128 {
    i128::from(time.tv_sec) * NANOS + i128::from(time.tv_nsec)
}

/// The time that the process should see.
fn adjusted(time: timespec) -> timespec {
    if get(clock::ACTIVE) == 0 {
        return time;
    }
    count(clock::HITS);
    let now = nanos(time);
    let offset = i128::from(get(clock::OFFSET_NS).cast_signed());
    let ahead = i128::from(get(clock::SPEED_PPM)) - NORMAL_PPM;
    let drift = (now - i128::from(get(clock::ANCHOR_NS))) * ahead / NORMAL_PPM;
    let shown = now + offset + drift;
    timespec {
        tv_sec: time_t::try_from(shown.div_euclid(NANOS)).unwrap_or(time.tv_sec),
        tv_nsec: c_long::try_from(shown.rem_euclid(NANOS)).unwrap_or(0),
    }
}

/// # Safety
/// See libc's function.
// SAFETY: it has the type of the libc function that it replaces.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn clock_gettime(clock: clockid_t, into: *mut timespec) -> c_int {
    let result = match ORIGINAL.get() {
        // SAFETY: guaranteed by the caller.
        Some(original) => unsafe { original(clock, into) },
        // SAFETY: guaranteed by the caller.
        None => match unsafe { libc::syscall(libc::SYS_clock_gettime, clock, into) } {
            0 => 0,
            _ => -1,
        },
    };
    if result == 0 && matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE) {
        // SAFETY: libc has just written to it.
        unsafe { *into = adjusted(*into) };
    }
    result
}

fn wall() -> timespec {
    let mut now = timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `now` is a local variable.
    unsafe { clock_gettime(libc::CLOCK_REALTIME, &raw mut now) };
    now
}

/// # Safety
/// See libc's function.
// SAFETY: it has the type of the libc function that it replaces.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn gettimeofday(
    into: *mut timeval,
    zone: *mut libc::timezone,
) -> c_int {
    let now = wall();
    if !into.is_null() {
        let (tv_sec, tv_usec) = (now.tv_sec, now.tv_nsec / 1000);
        // SAFETY: guaranteed by the caller.
        unsafe { *into = timeval { tv_sec, tv_usec } };
    }
    if !zone.is_null() {
        // SAFETY: guaranteed by the caller. Linux has no time zone here and returns zeros.
        unsafe { ptr::write_bytes(zone, 0, 1) };
    }
    0
}

/// # Safety
/// See libc's function.
// SAFETY: it has the type of the libc function that it replaces.
#[unsafe(no_mangle)]
pub(crate) unsafe extern "C" fn time(into: *mut time_t) -> time_t {
    let now = wall().tv_sec;
    if !into.is_null() {
        // SAFETY: guaranteed by the caller.
        unsafe { *into = now };
    }
    now
}

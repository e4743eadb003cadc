//! Stops the machine's clocks for this process while a simulation runs.
//!
//! Virtual time reaches only code that asks tokio. h2 asks `std::time::Instant` when it may forget a stream that it has
//! reset, and hyper's server has no setting for that. A seed would then take another course whenever the process gets
//! no CPU for a second. So this binary brings its own `clock_gettime`, which the linker prefers to the C library's.

use std::ffi::c_int;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::time::{ClockId, Timespec};

/// Linux's ID of the clock behind `SystemTime`. All other clocks return the time of the one behind `Instant`.
const CLOCK_REALTIME: c_int = 0;

/// What the clocks showed when they were stopped.
#[derive(Clone, Copy)]
struct ClockReading {
    wall: Timespec,
    monotonic: Timespec,
}

static STOPPED_AT: Mutex<Option<ClockReading>> = Mutex::new(None);

fn stopped_at() -> MutexGuard<'static, Option<ClockReading>> {
    STOPPED_AT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Asks the kernel; rustix does not go through the C library.
fn read() -> ClockReading {
    ClockReading {
        wall: rustix::time::clock_gettime(ClockId::Realtime),
        monotonic: rustix::time::clock_gettime(ClockId::Monotonic),
    }
}

/// `Timespec` has the layout of C's `struct timespec` on 64-bit Linux, and the standard library passes a valid pointer.
#[cfg(target_pointer_width = "64")]
#[expect(unsafe_code, reason = "takes the place of the C library's function")]
#[unsafe(no_mangle)]
extern "C" fn clock_gettime(clock: c_int, time: &mut std::mem::MaybeUninit<Timespec>) -> c_int {
    let reading = stopped_at().unwrap_or_else(read);
    time.write(if clock == CLOCK_REALTIME {
        reading.wall
    } else {
        reading.monotonic
    });
    0
}

/// Calls `simulate` while `Instant::now` and `SystemTime::now` do not advance.
///
/// # Panics
/// When `Instant::now` advanced all the same: the run would not be repeatable.
pub(crate) fn stopped<T>(simulate: impl FnOnce() -> T) -> T {
    *stopped_at() = Some(read());
    let began = std::time::Instant::now();
    let outcome = simulate();
    assert!(
        began.elapsed().is_zero(),
        "the real clock ran during the simulation"
    );
    *stopped_at() = None;
    outcome
}

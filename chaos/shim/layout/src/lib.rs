//! What the harness and the shim agree on. It is a separate crate because the harness must not
//! link the shim.
//!
//! The harness writes a control file, which the shim maps. It consists of 64-bit words in native byte order; the numbers
//! below are their indexes. To activate a part, the harness writes its `ACTIVE` word last; to deactivate it, the `ACTIVE`
//! word first. Only the shim increases counters.

/// Environment variable with the path of the control file.
pub const CONTROL_ENV: &str = "HOLDFAST_SHIM_CONTROL";
/// Environment variable with a directory: only calls on files in it are affected. Without it, those on all files.
pub const DIR_ENV: &str = "HOLDFAST_SHIM_DIR";
/// Environment variable with the mount point of an ext4 file system. The process only cuts its power and exits.
pub const CUT_ENV: &str = "HOLDFAST_SHIM_CUT";
/// Environment variable with the number of processors that the process is told it has.
pub const PROCESSORS_ENV: &str = "HOLDFAST_SHIM_PROCESSORS";
/// Exit code after the power was cut. Not 0, which a process without the shim returns.
pub const CUT: i32 = 99;

/// Size of the file.
pub const PAGE_BYTES: usize = 4096;
/// Magic number and version.
pub const MAGIC: u64 = 0x4846_5348_494d_0002;
/// Place of the magic number.
pub const MAGIC_AT: usize = 0;

/// The wall clock.
pub mod clock {
    /// 0 or 1.
    pub const ACTIVE: usize = 8;
    /// Offset in nanoseconds, two's complement.
    pub const OFFSET_NS: usize = 9;
    /// Speed in parts per million; 1 000 000 is normal.
    pub const SPEED_PPM: usize = 10;
    /// Time since which the speed applies, nanoseconds since 1970.
    pub const ANCHOR_NS: usize = 11;
    /// Counter of changed readings.
    pub const HITS: usize = 12;
}

/// The rule for disk calls.
pub mod rule {
    /// 0 or 1.
    pub const ACTIVE: usize = 16;
    /// Affected calls: bits of [`super::calls`].
    pub const CALLS: usize = 17;
    /// Effect: one of [`super::effect`].
    pub const EFFECT: usize = 18;
    /// Error number, or the delay in microseconds.
    pub const VALUE: usize = 19;
    /// Number of these calls that are not affected before the first one that is.
    pub const SKIP: usize = 20;
    /// Counter of these calls.
    pub const SEEN: usize = 21;
    /// Counter of affected calls.
    pub const HITS: usize = 22;
}

/// Kinds of calls.
pub mod calls {
    /// `fsync`, `fdatasync`.
    pub const SYNC: u64 = 1;
    /// `write` and its relatives.
    pub const WRITE: u64 = 2;
    /// `fallocate`.
    pub const ALLOCATE: u64 = 4;
    /// `pread`.
    pub const READ: u64 = 8;
}

/// Effects on a call.
pub mod effect {
    /// It is delayed.
    pub const DELAY: u64 = 1;
    /// It fails without doing anything.
    pub const FAIL: u64 = 2;
    /// One write writes only its first half, then fails. Later ones are not affected.
    pub const TEAR: u64 = 3;
    /// It does nothing and reports success. Only for syncs.
    pub const IGNORE: u64 = 4;
    /// The process is killed before the call.
    pub const KILL: u64 = 5;
    /// It waits until the rule is deactivated.
    pub const HANG: u64 = 6;
}

//! Dates, as opposed to the cluster time of stored timestamps and deadlines.

/// A moment as wall clocks show it. It can be shown to users, signed, or compared with the times of
/// other systems. Cluster time becomes a date only through the cluster's `Calendar`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Date(u64);

impl Date {
    /// From milliseconds since the Unix epoch. Never pass cluster time.
    #[must_use]
    pub const fn from_unix_ms(ms: u64) -> Self {
        Self(ms)
    }

    /// From seconds since the Unix epoch.
    #[must_use]
    pub const fn from_unix_s(seconds: u64) -> Self {
        Self(seconds.saturating_mul(1000))
    }

    /// Milliseconds since the Unix epoch.
    #[must_use]
    pub const fn unix_ms(self) -> u64 {
        self.0
    }

    /// Seconds since the Unix epoch.
    #[must_use]
    pub const fn unix_s(self) -> u64 {
        self.0 / 1000
    }

    /// Without the fraction of a second.
    #[must_use]
    pub const fn truncated(self) -> Self {
        Self::from_unix_s(self.unix_s())
    }

    /// Milliseconds by which it is later than `other`; negative if it is earlier.
    #[must_use]
    pub const fn ms_after(self, other: Self) -> i64 {
        self.0.wrapping_sub(other.0).cast_signed()
    }
}

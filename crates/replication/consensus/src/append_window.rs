//! How many bytes of the log one append request carries to a peer.
//!
//! An append request is answered as a whole. One that takes longer than its deadline is sent again from its start, so a
//! peer behind a slow or lossy link would never catch up. Therefore the first request is small. The window grows while
//! responses are fast and shrinks when they time out.

use holdfast_types::limits::APPEND_BYTES_MAX;
use std::time::Duration;

/// Window of a new connection: what it carries in two or three round trips.
const WINDOW_INITIAL: usize = 64 * 1024;
/// Minimum size in bytes to which timeouts shrink an AppendEntries request; one entry may fill it.
const WINDOW_MIN: usize = 16 * 1024;
/// Minimum supported bandwidth between nodes in bytes per second (256 kbit/s).
const LINK_RATE_MIN: usize = 32 * 1024;
/// Maximum transfer time added to the timeout of an AppendEntries request with several entries. A
/// single entry cannot be split and gets all the time that it needs.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(10);

/// The window for one peer, and the deadline of each request.
pub(crate) struct AppendWindow {
    fast: Duration,
    bytes: usize,
}

impl AppendWindow {
    /// `fast`: a response within this time lets the window grow.
    pub(crate) const fn new(fast: Duration) -> Self {
        Self { fast, bytes: WINDOW_INITIAL }
    }

    /// Whether a request that carries `carried` bytes has room for an entry of `more` bytes. The first entry always
    /// has.
    pub(crate) const fn has_room(&self, carried: usize, more: usize) -> bool {
        carried == 0 || carried + more <= self.bytes
    }

    /// Deadline of a request with this many entries and bytes.
    pub(crate) fn deadline(&self, entries: usize, carried: usize) -> Duration {
        let millis = carried * 1_000 / LINK_RATE_MIN;
        let transfer = Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX));
        let transfer_max = if entries > 1 { TRANSFER_TIME_MAX } else { Duration::MAX };
        self.fast.saturating_add(transfer.min(transfer_max))
    }

    /// The peer responded after `took`. A slow response does not shrink the window: the peer's disk may be slow, not
    /// the link.
    pub(crate) fn on_response(&mut self, carried: usize, took: Duration) {
        assert!(
            (WINDOW_MIN..=APPEND_BYTES_MAX).contains(&self.bytes),
            "the window stays within its bounds"
        );
        if took <= self.fast && carried > self.bytes / 2 {
            self.bytes = (self.bytes * 2).min(APPEND_BYTES_MAX);
        }
    }

    /// The peer did not respond in time. A small request says nothing about the link.
    pub(crate) fn on_timeout(&mut self, carried: usize) {
        if carried > WINDOW_MIN {
            self.bytes = self.bytes.min((carried / 2).max(WINDOW_MIN));
        }
    }

    /// The connection was lost; the next request uses a new one.
    pub(crate) fn on_disconnect(&mut self) {
        self.bytes = self.bytes.min(WINDOW_INITIAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_millis(10);
    const FAST: Duration = Duration::from_millis(300);

    #[test]
    fn window_grows_with_full_requests_and_fast_responses() {
        let mut window = AppendWindow::new(FAST);
        window.on_response(1_000, SOON);
        assert_eq!(window.bytes, WINDOW_INITIAL, "the request was small");
        for _ in 0..20 {
            window.on_response(window.bytes, SOON);
        }
        assert_eq!(window.bytes, APPEND_BYTES_MAX);
    }

    #[test]
    fn window_shrinks_with_timeouts_down_to_its_minimum() {
        let mut window = AppendWindow::new(FAST);
        window.on_timeout(0);
        window.on_response(WINDOW_INITIAL, FAST * 2);
        assert_eq!(window.bytes, WINDOW_INITIAL, "a slow disk, not a slow link");
        for _ in 0..20 {
            window.on_timeout(window.bytes);
        }
        assert_eq!(window.bytes, WINDOW_MIN);
        window.on_disconnect();
        window.on_timeout(10 * 1024 * 1024);
        assert_eq!(window.bytes, WINDOW_MIN, "a large entry must not widen it");
        assert!(window.has_room(0, 10 * 1024 * 1024), "the first entry always fits");
        assert!(window.has_room(WINDOW_MIN - 1, 1));
        assert!(!window.has_room(WINDOW_MIN, 1));
    }

    #[test]
    fn deadline_grows_with_the_bytes_carried() {
        let window = AppendWindow::new(FAST);
        let transfer = |entries, carried| window.deadline(entries, carried) - FAST;
        assert_eq!(transfer(0, 0), Duration::ZERO);
        assert_eq!(transfer(2, LINK_RATE_MIN), Duration::from_secs(1));
        assert_eq!(transfer(2, LINK_RATE_MIN * 60), TRANSFER_TIME_MAX);
        assert_eq!(transfer(1, LINK_RATE_MIN * 60), Duration::from_secs(60));
    }

    #[test]
    #[should_panic = "the window stays within its bounds"]
    fn closed_window_fails_an_assertion() {
        AppendWindow { fast: FAST, bytes: 0 }.on_response(0, SOON);
    }
}

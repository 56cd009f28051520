//! The one rule for repeating an HTTP request after status 429 or 5xx.
//!
//! A request without a response is never repeated here: nobody knows whether it was carried out.

use reqwest::header::{DATE, HeaderMap, HeaderName, RETRY_AFTER};
use std::time::{Duration, SystemTime};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

/// Maximum number of retries of an outbound HTTP request after status 429 or 5xx. All of them start
/// within the first half of the request's timeout.
const RETRIES_MAX: u32 = 3;
/// The longest wait before the first retry, unless the server asks for more. It doubles each time.
const FIRST_WAIT: Duration = Duration::from_millis(200);

/// Which failures a request is repeated after.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Repeat {
    Never,
    /// Those that say that the request was not carried out.
    IfNotDone,
    /// All temporary ones: the request is idempotent.
    IfTemporary,
}

/// The retries of one request.
pub(super) struct Retries {
    repeat: Repeat,
    timeout: Duration,
    count: u32,
}

impl Retries {
    pub(super) const fn new(repeat: Repeat, timeout: Duration) -> Self {
        Self { repeat, timeout, count: 0 }
    }

    /// How long to wait before the next attempt; `None` if this response is final.
    pub(super) fn wait(
        &mut self,
        status: u16,
        headers: &HeaderMap,
        elapsed: Duration,
    ) -> Option<Duration> {
        let asked = retry_after(headers);
        // GitHub reports some rate limits with 403. A 503 without `Retry-After` can come from a
        // gateway that has passed the request on.
        let is_not_done = status == 429 || matches!(status, 403 | 503) && asked.is_some();
        let is_repeated = match self.repeat {
            Repeat::Never => false,
            Repeat::IfNotDone => is_not_done,
            Repeat::IfTemporary => is_not_done || matches!(status, 500 | 502..=504),
        };
        if !is_repeated || self.count == RETRIES_MAX {
            return None;
        }
        // Jitter keeps clients that failed together from returning together.
        let random = f64::from(getrandom::u32().unwrap_or(0)) / f64::from(u32::MAX);
        let backoff = (FIRST_WAIT * 2_u32.pow(self.count)).mul_f64(1.0 - random / 2.0);
        let wait = backoff.max(asked.unwrap_or_default());
        self.count += 1;
        // A later attempt could time out, and turn a clear refusal into an unknown outcome.
        (elapsed.saturating_add(wait) <= self.timeout / 2).then_some(wait)
    }
}

/// `Retry-After`, in seconds or as a date. A date is compared with the server's own clock if the
/// response has a `Date`.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name: HeaderName| headers.get(name)?.to_str().ok().map(str::trim);
    let date = |name: HeaderName| OffsetDateTime::parse(text(name)?, &Rfc2822).ok();
    if let Ok(seconds) = text(RETRY_AFTER)?.parse::<u64>() {
        return Some(Duration::from_secs(seconds));
    }
    let now = date(DATE).unwrap_or_else(|| OffsetDateTime::from(SystemTime::now()));
    Some(Duration::try_from(date(RETRY_AFTER)? - now).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use reqwest::header::HeaderValue;

    const TIMEOUT: Duration = Duration::from_secs(10);

    fn headers(retry_after: Option<&'static str>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        let now = "Sun, 06 Nov 1994 08:49:37 GMT";
        headers.insert(DATE, HeaderValue::from_static(now));
        if let Some(text) = retry_after {
            headers.insert(RETRY_AFTER, HeaderValue::from_static(text));
        }
        headers
    }

    #[test]
    fn change_is_repeated_only_if_it_was_not_carried_out() {
        for (status, asked, of_change, of_idempotent) in [
            (429, None, true, true),
            (503, Some("1"), true, true),
            (403, Some("1"), true, true),
            (503, None, false, true),
            (503, Some("soon"), false, true),
            (500, Some("1"), false, true),
            (502, None, false, true),
            (504, None, false, true),
            (501, None, false, false),
            (403, None, false, false),
            (202, Some("1"), false, false),
        ] {
            let repeats = |repeat| {
                let mut retries = Retries::new(repeat, TIMEOUT);
                retries.wait(status, &headers(asked), Duration::ZERO).is_some()
            };
            assert_eq!(repeats(Repeat::IfNotDone), of_change, "{status}");
            assert_eq!(repeats(Repeat::IfTemporary), of_idempotent, "{status}");
            assert!(!repeats(Repeat::Never), "{status}");
        }
    }

    #[test]
    fn retry_after_is_obeyed_if_it_fits_into_half_of_the_timeout() {
        for (asked, elapsed_s, expected_s) in [
            ("3", 2, Some(3)),
            ("3", 3, None),
            ("18446744073709551615", 1, None),
            ("Sun, 06 Nov 1994 08:49:41 GMT", 0, Some(4)),
            ("Sun, 06 Nov 1994 08:50:37 GMT", 0, None),
            ("Sun, 06 Nov 1994 08:00:00 GMT", 0, Some(0)),
        ] {
            let mut retries = Retries::new(Repeat::IfNotDone, TIMEOUT);
            let elapsed = Duration::from_secs(elapsed_s);
            let wait = retries.wait(503, &headers(Some(asked)), elapsed);
            assert_eq!(wait.map(|wait| wait.as_secs()), expected_s, "{asked}");
        }
    }
}

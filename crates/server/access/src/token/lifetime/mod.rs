//! Computes when tokens expire, on creation and on renewal.

use super::record::{Expiry, TokenRecord};
use holdfast_contract::MountEntry;
use std::time::Duration;

/// Requested lifetime of a new token; zero means not requested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LifetimeRequest {
    /// Time to live.
    pub ttl: Duration,
    /// Explicit maximum TTL, including renewals.
    pub explicit_max_ttl: Duration,
    /// Time to live after each renewal.
    pub period: Duration,
}

/// Default and maximum time to live, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// Time to live if none is requested.
    pub default_s: u64,
    /// Maximum time to live.
    pub max_s: u64,
}

impl Bounds {
    /// The limits of a mount.
    #[must_use]
    pub(crate) const fn of(mount: &MountEntry) -> Self {
        Self { default_s: mount.default_ttl_s(), max_s: mount.max_ttl_s() }
    }

    /// The limits of a mount, reduced by the maximum of a user or role; 0 means that the user or role has no maximum.
    #[must_use]
    pub(crate) fn of_login(mount: &MountEntry, max_ttl_s: u64) -> Self {
        let bounds = Self::of(mount);
        let max_s = match max_ttl_s {
            0 => bounds.max_s,
            own => own.min(bounds.max_s),
        };
        Self { max_s, ..bounds }
    }
}

/// A token's lifetime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lifetime {
    /// When the token expires.
    pub expiry: Expiry,
    /// Time to live in seconds, 0 = does not expire.
    pub ttl_s: u64,
    /// Maximum time to live in seconds, including renewals, 0 = none.
    pub explicit_max_ttl_s: u64,
    /// Time to live after each renewal in seconds, 0 = not periodic.
    pub period_s: u64,
    /// A warning for each limit that reduced a requested time.
    pub warnings: Vec<String>,
}

impl Lifetime {
    /// The lifetime of a new token. Root tokens do not expire unless a time to live is requested.
    #[must_use]
    pub(crate) fn plan(
        requested: LifetimeRequest,
        is_root: bool,
        bounds: Bounds,
        created_ms: u64,
    ) -> Self {
        let mut warnings = Vec::new();
        let mut cap = |name: &str, seconds: u64| {
            if seconds > bounds.max_s {
                warnings.push(capped(name, bounds.max_s));
            }
            seconds.min(bounds.max_s)
        };
        // The mount's maximum limits each period, not the whole life of a periodic token.
        let explicit_max_ttl_s = whole_seconds(requested.explicit_max_ttl);
        let period_s = whole_seconds(requested.period);
        let requested_s = whole_seconds(requested.ttl);
        let mut ttl_s = match (period_s, requested_s) {
            (0, 0) if is_root => 0,
            (0, 0) => bounds.default_s.min(bounds.max_s),
            (0, requested_s) => cap("ttl", requested_s),
            (period, _) => cap("period", period),
        };
        if explicit_max_ttl_s > 0 && (ttl_s == 0 || ttl_s > explicit_max_ttl_s) {
            if requested_s > explicit_max_ttl_s {
                warnings.push(capped("ttl", explicit_max_ttl_s));
            }
            ttl_s = explicit_max_ttl_s;
        }
        let expiry = if ttl_s == 0 && is_root {
            Expiry::Never
        } else {
            Expiry::At(after(created_ms, ttl_s))
        };
        Self { expiry, ttl_s, explicit_max_ttl_s, period_s, warnings }
    }

    /// The lifetime of a root token whose creator is an expiring root token: it must not outlive that.
    #[must_use]
    pub(crate) fn until(end_ms: u64, created_ms: u64) -> Self {
        let left_s = (end_ms.saturating_sub(created_ms) / 1000).max(1);
        Self {
            expiry: Expiry::At(end_ms),
            ttl_s: left_s,
            explicit_max_ttl_s: left_s,
            period_s: 0,
            warnings: vec!["the token ends with the root token that created it".to_owned()],
        }
    }

    /// The new expiry time of a renewed token, and a warning for each limit that applied. Returns `None` if the token
    /// has reached its maximum time to live. An `increment` of zero stands for the time to live that the token was
    /// created with.
    #[must_use]
    pub(crate) fn renewed(
        record: &TokenRecord,
        increment: Duration,
        bounds: Bounds,
        now_ms: u64,
    ) -> Option<(u64, Vec<String>)> {
        let mut warnings = Vec::new();
        let requested_s = whole_seconds(increment);
        let mut end_ms = if record.period_s > 0 {
            after(now_ms, record.period_s.min(bounds.max_s))
        } else {
            let ttl_s = match (requested_s, record.ttl_s) {
                (0, 0) => bounds.default_s,
                (0, made_with) => made_with,
                (requested_s, _) => requested_s,
            };
            let last_ms = after(record.created_ms, bounds.max_s);
            if requested_s > 0 && after(now_ms, ttl_s) > last_ms {
                warnings.push(capped("increment", last_ms.saturating_sub(now_ms).div_ceil(1000)));
            }
            after(now_ms, ttl_s).min(last_ms)
        };
        if record.explicit_max_ttl_s > 0 {
            let last_ms = after(record.created_ms, record.explicit_max_ttl_s);
            if end_ms > last_ms {
                warnings.push(capped("increment", last_ms.saturating_sub(now_ms).div_ceil(1000)));
                end_ms = last_ms;
            }
        }
        (end_ms > now_ms).then_some((end_ms, warnings))
    }
}

/// Rounds up to whole seconds, so that a fraction of a second does not become zero, which means "not requested".
fn whole_seconds(duration: Duration) -> u64 {
    duration.as_secs() + u64::from(duration.subsec_nanos() > 0)
}

const fn after(from_ms: u64, seconds: u64) -> u64 {
    from_ms.saturating_add(seconds.saturating_mul(1000))
}

fn capped(name: &str, seconds: u64) -> String {
    format!("{name} exceeds the limit and is reduced to {seconds} seconds")
}

#[cfg(test)]
mod tests;

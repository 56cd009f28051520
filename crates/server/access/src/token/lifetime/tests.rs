//! Tests of token lifetimes.

use super::super::record::State;
use super::*;
use holdfast_types::NamespaceId;
use proptest::prelude::*;

const BOUNDS: Bounds = Bounds { default_s: 100, max_s: 1000 };

fn seconds(ttl: u64, explicit_max_ttl: u64, period: u64) -> LifetimeRequest {
    let of = Duration::from_secs;
    LifetimeRequest { ttl: of(ttl), explicit_max_ttl: of(explicit_max_ttl), period: of(period) }
}

fn record(lifetime: &Lifetime, created_ms: u64) -> TokenRecord {
    TokenRecord {
        accessor: String::new(),
        parent: None,
        depth: 0,
        policies: vec!["a".to_owned()],
        meta: Vec::new(),
        display_name: String::new(),
        path: String::new(),
        created_ms,
        ttl_s: lifetime.ttl_s,
        explicit_max_ttl_s: lifetime.explicit_max_ttl_s,
        period_s: lifetime.period_s,
        expiry: lifetime.expiry,
        due_ms: None,
        num_uses: 0,
        renewable: true,
        renewed_ms: 0,
        entity_id: String::new(),
        bound_cidrs: vec![],
        issuer: None,
        state: State::Live,
        namespace: NamespaceId::ROOT,
        role: String::new(),
    }
}

#[test]
fn new_tokens_get_requested_or_default_lifetime() {
    for (requested, ttl_s, warned) in [
        (seconds(0, 0, 0), 100, 0),
        (seconds(50, 0, 0), 50, 0),
        (seconds(5000, 0, 0), 1000, 1),
        (seconds(50, 30, 0), 30, 1),
        (seconds(0, 30, 0), 30, 0),
        (seconds(50, 3000, 0), 50, 0),
        (seconds(50, 0, 70), 70, 0),
        (seconds(0, 0, 7000), 1000, 1),
        (seconds(0, 20, 70), 20, 0),
    ] {
        let lifetime = Lifetime::plan(requested, false, BOUNDS, 7);
        assert_eq!(lifetime.ttl_s, ttl_s, "{requested:?}");
        assert_eq!(lifetime.expiry, Expiry::At(7 + ttl_s * 1000), "{requested:?}");
        assert_eq!(lifetime.warnings.len(), warned, "{requested:?}");
    }
}

#[test]
fn periodic_token_outlives_the_maximum_of_its_mount() {
    let token = record(&Lifetime::plan(seconds(0, 3000, 70), false, BOUNDS, 0), 0);
    let renewed = |now_ms| Lifetime::renewed(&token, Duration::ZERO, BOUNDS, now_ms);
    assert_eq!(renewed(2_000_000), Some((2_070_000, Vec::new())));
    assert_eq!(renewed(3_000_000), None);
}

#[test]
fn root_tokens_expire_only_if_requested() {
    let root = Lifetime::plan(LifetimeRequest::default(), true, BOUNDS, 7);
    assert_eq!((root.expiry, root.ttl_s), (Expiry::Never, 0));
    assert_eq!(Lifetime::plan(seconds(0, 30, 0), true, BOUNDS, 7).expiry, Expiry::At(30_007));
    assert_eq!(Lifetime::plan(seconds(9, 0, 0), true, BOUNDS, 7).expiry, Expiry::At(9_007));
    // Fractions of a second are rounded up.
    let brief = LifetimeRequest { ttl: Duration::from_millis(1), ..LifetimeRequest::default() };
    assert_eq!(Lifetime::plan(brief, true, BOUNDS, 7).ttl_s, 1);
}

#[test]
fn renewals_respect_all_limits() {
    let plain = record(&Lifetime::plan(seconds(50, 0, 0), false, BOUNDS, 0), 0);
    let renew = |record: &TokenRecord, increment, now_ms| {
        Lifetime::renewed(record, Duration::from_secs(increment), BOUNDS, now_ms)
            .map(|(end_ms, _)| end_ms)
    };
    assert_eq!(renew(&plain, 0, 10_000), Some(60_000));
    assert_eq!(renew(&plain, 300, 10_000), Some(310_000));
    assert_eq!(renew(&plain, 300, 900_000), Some(1_000_000));
    assert_eq!(renew(&plain, 300, 1_000_000), None);
    let periodic = record(&Lifetime::plan(seconds(0, 0, 70), false, BOUNDS, 0), 0);
    assert_eq!(renew(&periodic, 1, 5_000_000), Some(5_070_000));
    let bounded = record(&Lifetime::plan(seconds(0, 200, 70), false, BOUNDS, 0), 0);
    assert_eq!(renew(&bounded, 0, 150_000), Some(200_000));
    assert_eq!(renew(&bounded, 0, 200_000), None);
}

proptest! {
    #[test]
    fn expiry_never_exceeds_any_limit(
        ttl in 0..5000u64, explicit in 0..5000u64, period in 0..5000u64,
        renewals in prop::collection::vec((0..5000u64, 0..2_000_000u64), 0..8),
    ) {
        let lifetime = Lifetime::plan(seconds(ttl, explicit, period), false, BOUNDS, 1);
        let Expiry::At(mut end_ms) = lifetime.expiry else { panic!("token does not expire") };
        let mut record = record(&lifetime, 1);
        let mut now_ms = 1;
        for (increment, wait_ms) in renewals {
            prop_assert!(end_ms > now_ms && end_ms <= now_ms + BOUNDS.max_s * 1000);
            prop_assert!(explicit == 0 || end_ms <= 1 + explicit * 1000);
            prop_assert!(period > 0 || end_ms <= 1 + BOUNDS.max_s * 1000);
            now_ms = now_ms.saturating_add(wait_ms).min(end_ms - 1);
            match Lifetime::renewed(&record, Duration::from_secs(increment), BOUNDS, now_ms) {
                Some((renewed_ms, _)) => end_ms = renewed_ms,
                None => break,
            }
            record.expiry = Expiry::At(end_ms);
        }
    }
}

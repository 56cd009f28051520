//! Metrics that are measured when they are read.

use holdfast_core::metrics::Always;
use holdfast_machine::SyncTimes;
use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use std::sync::atomic::AtomicU64;

pub(crate) type Labels = Vec<(&'static str, String)>;

/// Collects measured values.
pub(crate) struct Sheet(pub(crate) Registry);

impl Sheet {
    /// A number without labels.
    pub(crate) fn number(&mut self, name: &str, help: &str, value: u64) {
        self.numbers(name, help, None, [(Labels::new(), value)]);
    }

    /// 1 for true.
    pub(crate) fn flag(&mut self, name: &str, help: &str, value: bool) {
        self.number(name, help, u64::from(value));
    }

    pub(crate) fn bytes(&mut self, name: &str, help: &str, value: Option<u64>) {
        let value = value.map(|value| (Labels::new(), value));
        self.numbers(name, help, Some(Unit::Bytes), value);
    }

    pub(crate) fn numbers(
        &mut self,
        name: &str,
        help: &str,
        unit: Option<Unit>,
        values: impl IntoIterator<Item = (Labels, u64)>,
    ) {
        let family = Family::<Labels, Gauge>::default();
        for (labels, value) in values {
            let value = i64::try_from(value).unwrap_or(i64::MAX);
            family.get_or_create(&labels).set(value);
        }
        let family = Always(family);
        match unit {
            Some(unit) => self.0.register_with_unit(name, help, unit, family),
            None => self.0.register(name, help, family),
        }
    }

    pub(crate) fn seconds(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (Labels, f64)>,
    ) {
        let family = Family::<Labels, Gauge<f64, AtomicU64>>::default();
        for (labels, value) in values {
            family.get_or_create(&labels).set(value);
        }
        self.0.register_with_unit(name, help, Unit::Seconds, Always(family));
    }

    pub(crate) fn sync_times(&mut self, name: &str, help: &str, times: SyncTimes) {
        self.0.register_with_unit(name, help, Unit::Seconds, SyncHistogram(times));
    }

    pub(crate) fn counters(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (Labels, u64)>,
    ) {
        let family = Family::<Labels, Counter>::default();
        for (labels, value) in values {
            family.get_or_create(&labels).inc_by(value);
        }
        self.0.register(name, help, Always(family));
    }
}

#[derive(Debug)]
struct SyncHistogram(SyncTimes);

impl EncodeMetric for SyncHistogram {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> std::fmt::Result {
        let SyncTimes { counts, sum } = self.0;
        let buckets: Vec<_> = SyncTimes::BOUNDS.into_iter().zip(counts).collect();
        encoder.encode_histogram::<NoLabelSet>(
            sum.as_secs_f64(),
            counts.iter().sum(),
            &buckets,
            None,
        )
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

/// One label.
pub(crate) fn label(name: &'static str, value: impl ToString) -> Labels {
    vec![(name, value.to_string())]
}

//! Connects the spans of a request on different nodes to one trace. Consensus does not know the tracing system.

use tracing::Span;

/// How spans refer to those on other nodes. By default they do not.
#[derive(Clone, Copy, Debug)]
pub struct TraceLinks {
    /// A reference to the current span, as in the header `traceparent`. Empty without a collector.
    pub current: fn() -> String,
    /// Makes a new span the child of the one with this reference.
    pub set_parent: fn(&Span, &str),
}

impl Default for TraceLinks {
    fn default() -> Self {
        Self { current: String::new, set_parent: |_, _| {} }
    }
}

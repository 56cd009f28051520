//! Which requests share a counter of a rate limit: the fields `group_by` and `secondary_rate`.

use crate::features::quotas::rate_limit::Client;
use holdfast_contract::network;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The values of `group_by`, each with [`Grouping::by_entity`] and [`Grouping::shared`].
const MODES: [(&str, (bool, bool)); 4] = [
    ("ip", (false, false)),
    ("none", (false, true)),
    ("entity_then_ip", (true, false)),
    ("entity_then_none", (true, true)),
];

/// How a rate limit groups requests. By default each address has a counter.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Grouping {
    /// Each entity has a counter.
    pub(crate) by_entity: bool,
    /// The other requests share one counter, instead of one per address.
    shared: bool,
    /// With `by_entity`, the rate of the other requests; 0 = the quota's rate.
    pub(crate) secondary_rate: f64,
}

impl Grouping {
    /// The grouping with this value of `group_by`.
    pub(crate) fn with_mode(self, group_by: &str) -> Option<Self> {
        let &(_, (by_entity, shared)) = MODES.iter().find(|(name, _)| *name == group_by)?;
        Some(Self {
            by_entity,
            shared,
            secondary_rate: if by_entity { self.secondary_rate } else { 0.0 },
        })
    }

    /// The value of `group_by`.
    pub(crate) fn mode(self) -> &'static str {
        let found = MODES.iter().find(|(_, mode)| *mode == (self.by_entity, self.shared));
        found.map_or("ip", |(name, _)| name)
    }

    /// The counter of a request, and its rate. `entity` finds the caller's entity, if that is needed.
    pub(crate) fn client(
        self,
        rate: f64,
        address: Option<IpAddr>,
        entity: impl FnOnce() -> Option<String>,
    ) -> (Client, f64) {
        if let Some(entity) = self.by_entity.then(entity).flatten() {
            return (Client::Entity(entity), rate);
        }
        let address = address.filter(|_| !self.shared).map(network);
        let rate = if self.secondary_rate > 0.0 { self.secondary_rate } else { rate };
        (address.map_or(Client::Shared, Client::Address), rate)
    }
}

//! The plan of a workload: seed, number of clients, rate and mix of operations.

use serde::{Deserialize, Serialize};

/// A plan, as in the section `[workload]` of a scenario.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Plan {
    /// Determines all requests.
    pub seed: u64,
    /// Number of concurrent clients.
    pub clients: u32,
    /// Number of further clients that only read, each from one node. A node that is cut off blocks the other clients at
    /// their first write, so only these notice if it goes on answering reads.
    pub readers: u32,
    /// Average number of operations per second of each client; `None`: without pause.
    pub rate_per_client: Option<f64>,
    /// Operations on a key before a new one replaces it.
    pub operations_per_key: u32,
    /// Weights of the operations.
    pub mix: Mix,
    /// Weights of the consistency levels of reads.
    pub freshness: FreshnessMix,
    /// Request timeout, milliseconds.
    pub timeout_ms: u64,
    /// Whether and how often key holders seal the cluster.
    pub sealing: Option<Sealing>,
    /// The name under which Vault's KV plugin is registered, if it keeps the secrets in place of the built-in engine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kv_plugin: Option<String>,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            seed: 0,
            clients: 16,
            readers: 0,
            rate_per_client: None,
            operations_per_key: 900,
            mix: Mix::default(),
            freshness: FreshnessMix::default(),
            timeout_ms: 2_000,
            sealing: None,
            kv_plugin: None,
        }
    }
}

/// Weights of the operations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Mix {
    /// Write a new version.
    pub put: u32,
    /// Write with check-and-set.
    pub cas: u32,
    /// Read.
    pub get: u32,
    /// Delete the latest version.
    pub delete: u32,
    /// List all names.
    pub list: u32,
    /// Create a token or child token.
    pub create_token: u32,
    /// Read with such a token.
    pub use_token: u32,
    /// Revoke a token and its children.
    pub revoke_token: u32,
    /// Create a credential that can be used once.
    pub issue: u32,
    /// Use such a credential on two nodes at once.
    pub redeem: u32,
    /// Write to a token's cubbyhole. Not recorded in the history.
    pub cubbyhole: u32,
}

impl Default for Mix {
    fn default() -> Self {
        Self {
            put: 20,
            cas: 15,
            get: 32,
            delete: 4,
            list: 2,
            create_token: 6,
            use_token: 12,
            revoke_token: 4,
            issue: 2,
            redeem: 2,
            cubbyhole: 1,
        }
    }
}

/// Weights of the consistency levels of reads.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FreshnessMix {
    /// All acknowledged writes are visible.
    pub linearizable: u32,
    /// At least the index of an earlier response.
    pub at_least: u32,
    /// Bounded staleness: half a second, 2 or 10 seconds.
    pub bounded: u32,
    /// The local state of the node.
    pub stale: u32,
}

impl Default for FreshnessMix {
    fn default() -> Self {
        Self { linearizable: 60, at_least: 15, bounded: 15, stale: 10 }
    }
}

/// How often the cluster is sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sealing {
    /// Average interval, milliseconds. The actual one varies by half of it.
    pub every_ms: u64,
    /// How long the cluster stays sealed, milliseconds.
    pub closed_ms: u64,
}

/// Why a plan is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} {what}")]
pub struct PlanError {
    /// The field.
    pub field: &'static str,
    /// What it must be.
    pub what: String,
}

impl Plan {
    /// Checks all values.
    pub fn validate(&self) -> Result<(), PlanError> {
        let clients = (1..=1024).contains(&self.clients);
        let rate = self.rate_per_client.unwrap_or(1.0);
        let rate = (1.0..=10_000.0).contains(&rate);
        // The work of the checker `wgl` grows with its square.
        let per_key = (1..=1000).contains(&self.operations_per_key);
        let timeout = (10..=120_000).contains(&self.timeout_ms);
        let mix = self.mix.weights().iter().any(|(_, weight)| *weight > 0);
        let freshness = self.freshness.weights(0);
        let freshness = freshness.iter().any(|(_, weight)| *weight > 0);
        for (field, valid, what) in [
            ("clients", clients, "must be 1 to 1024"),
            ("readers", self.readers <= 1024, "must be 0 to 1024"),
            ("rate_per_client", rate, "must be 1 to 10000"),
            ("operations_per_key", per_key, "must be 1 to 1000"),
            ("mix", mix, "must have a weight above 0"),
            ("freshness", freshness, "must have a weight above 0"),
            ("timeout_ms", timeout, "must be 10 to 120000"),
        ] {
            if !valid {
                let what = what.to_owned();
                return Err(PlanError { field, what });
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_values_are_named() {
        assert_eq!(Plan::default().validate(), Ok(()));
        let none = r#"{"linearizable":0,"at_least":0,"bounded":0,"stale":0}"#;
        for (field, value) in [
            ("clients", "0"),
            ("readers", "1025"),
            ("rate_per_client", "0.5"),
            ("operations_per_key", "1001"),
            ("freshness", none),
            ("timeout_ms", "0"),
        ] {
            let text = format!(r#"{{"{field}":{value}}}"#);
            let plan: Plan = serde_json::from_str(&text).unwrap();
            assert_eq!(plan.validate().unwrap_err().field, field);
        }
        assert!(serde_json::from_str::<Plan>(r#"{"sead":3}"#).is_err());
    }
}

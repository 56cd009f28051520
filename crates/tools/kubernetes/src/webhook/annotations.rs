//! What a pod asks for. Annotations have the names of Vault's injector, after `vault.hashicorp.com/` or `holdfast.dev/`.

use serde_json::Value as Json;
use std::collections::BTreeMap;
use std::str::FromStr;

/// Prefixes of the annotations. The first one takes precedence.
pub(super) const PREFIXES: [&str; 2] = ["holdfast.dev/", "vault.hashicorp.com/"];
/// With the value `injected`, it tells this injector and Vault's that the pod has its agent.
pub(super) const STATUS: &str = "agent-inject-status";
/// Annotations that tune parts of Vault Agent which Holdfast's agent does not have.
const INERT: [&str; 6] = [
    "agent-cache-exit-on-err",
    "agent-disable-idle-connections",
    "agent-disable-keep-alives",
    "agent-request-namespace",
    "go-max-procs",
    "template-max-connections-per-host",
];
/// The beginnings of Vault's annotations that Holdfast does not implement.
const UNSUPPORTED: [(&str, &str); 2] = [
    ("agent-telemetry-", "is not supported, because Holdfast's agent has no metrics"),
    ("proxy-address", "is not supported, because Holdfast's agent does not use an HTTP proxy"),
];
const UNKNOWN: &str = "is unknown, names a secret that the pod does not ask for, or has no effect with agent-configmap";

/// Why an annotation is refused.
pub(super) fn invalid(name: &str, why: &str) -> String {
    format!("annotation {name}: {why}")
}

/// The annotations that nothing has taken yet, by their name without the prefix.
pub(super) struct Annotations(BTreeMap<String, String>);

impl Annotations {
    pub(super) fn of(pod: &Json) -> Self {
        let all = pod["metadata"]["annotations"].as_object();
        let mut found = BTreeMap::new();
        for prefix in PREFIXES {
            for (name, value) in all.into_iter().flatten() {
                if let (Some(name), Some(value)) = (name.strip_prefix(prefix), value.as_str()) {
                    found.entry(name.to_owned()).or_insert_with(|| value.to_owned());
                }
            }
        }
        Self(found)
    }

    /// Whether the pod asks for an agent and has none yet.
    pub(super) fn need_agent(&mut self) -> Result<bool, String> {
        let is_done = self.take(STATUS).as_deref() == Some("injected");
        Ok(self.flag("agent-inject", false)? && !is_done)
    }

    /// Takes a value that can be empty.
    pub(super) fn take_or(&mut self, name: &str, default: &str) -> String {
        self.0.remove(name).unwrap_or_else(|| default.to_owned())
    }

    /// An empty value counts as none.
    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        let value = self.0.remove(name)?;
        Some(value).filter(|value| !value.trim().is_empty())
    }

    /// Takes a value that the function accepts. `expected` describes such values.
    pub(super) fn checked<T>(
        &mut self,
        name: &str,
        expected: &str,
        convert: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, String> {
        let Some(text) = self.take(name) else {
            return Ok(None);
        };
        let wrong = || invalid(name, &format!("must be {expected}"));
        convert(text.trim()).map(Some).ok_or_else(wrong)
    }

    pub(super) fn optional_flag(&mut self, name: &str) -> Result<Option<bool>, String> {
        self.checked(name, "true or false", |text| match text {
            "true" | "t" | "T" | "1" | "True" | "TRUE" => Some(true),
            "false" | "f" | "F" | "0" | "False" | "FALSE" => Some(false),
            _ => None,
        })
    }

    pub(super) fn flag(&mut self, name: &str, default: bool) -> Result<bool, String> {
        Ok(self.optional_flag(name)?.unwrap_or(default))
    }

    pub(super) fn number<T: FromStr>(
        &mut self,
        name: &str,
        expected: &str,
    ) -> Result<Option<T>, String> {
        self.checked(name, expected, |text| text.parse().ok())
    }

    pub(super) fn duration(&mut self, name: &str) -> Result<Option<String>, String> {
        self.checked(name, "a duration such as 30s or 5m", |text| {
            holdfast_agent::log_duration(text).is_ok().then(|| text.to_owned())
        })
    }

    /// One of these words, in any case.
    pub(super) fn word(
        &mut self,
        name: &str,
        words: &[&'static str],
    ) -> Result<Option<&'static str>, String> {
        let expected = format!("one of {}", words.join(", "));
        self.checked(name, &expected, |text| {
            words.iter().copied().find(|word| word.eq_ignore_ascii_case(text))
        })
    }

    /// Takes all with a prefix, and returns them without it.
    pub(super) fn take_all(&mut self, prefix: &str) -> Vec<(String, String)> {
        let mut names: Vec<String> = self.0.keys().cloned().collect();
        names.retain(|name| name.len() > prefix.len() && name.starts_with(prefix));
        let take = |name: String| Some((name[prefix.len()..].to_owned(), self.take(&name)?));
        names.into_iter().filter_map(take).collect()
    }

    /// Why each annotation that is left has no effect.
    pub(super) fn unused(self) -> Vec<String> {
        let mut unused = Vec::new();
        for (name, value) in self.0 {
            if value.trim().is_empty() || INERT.contains(&name.as_str()) {
                continue;
            }
            let known = UNSUPPORTED.into_iter().find(|(start, _)| name.starts_with(*start));
            unused.push(invalid(&name, known.map_or(UNKNOWN, |(_, why)| why)));
        }
        unused
    }
}

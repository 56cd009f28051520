//! Plans of game days. Those in `chaos/gamedays` are compiled in.

use crate::human_duration::HumanDuration;
use crate::scenario::Target;
use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

macro_rules! shipped {
    ($($name:literal)*) => {
        /// Name and content of the files in `chaos/gamedays`.
        const SHIPPED: &[(&str, &str)] = &[
            $(($name, include_str!(concat!("../../../gamedays/", $name, ".toml"))),)*
        ];
    };
}

shipped! {
    "leader-loss" "region-loss" "holder-region-loss" "sealed-majority"
    "unreachable-kms" "unreachable-identity-provider" "failed-rotation" "leaked-credential"
}

/// Shortest and longest rehearsal.
const LASTS_MS: std::ops::RangeInclusive<u64> = 1_000..=7_200_000;

/// A plan.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Plan {
    pub(crate) name: String,
    /// What happens, in one sentence.
    pub(crate) about: String,
    /// When the fault ends. Without a fault: when the rehearsal ends, if its steps are not done before.
    #[serde(rename = "for")]
    pub(crate) lasts: HumanDuration,
    /// What people do before, during and after.
    pub(crate) runbook: String,
    /// Values that the scripts need from the user, with their meaning.
    #[serde(default)]
    pub(crate) settings: BTreeMap<String, String>,
    /// A script that runs on the user's machine before the fault, with `holdfast` commands in the namespace `gameday`.
    #[serde(default)]
    pub(crate) prepare: String,
    pub(crate) fault: Option<Fault>,
    /// When it ends early.
    pub(crate) limit: Limit,
    /// What must happen, in this order.
    #[serde(default, rename = "step")]
    pub(crate) steps: Vec<Step>,
}

/// What happens to some nodes. The scripts run on their hosts and can use the functions in `faults.sh`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Fault {
    pub(crate) target: Target,
    /// They go on serving. Otherwise a majority of the voters must remain.
    #[serde(default)]
    pub(crate) keeps_serving: bool,
    /// Fails if the fault cannot begin. Changes nothing.
    pub(crate) check: String,
    pub(crate) begin: String,
    /// Ends the fault. May run twice, and after a `begin` that failed.
    pub(crate) end: String,
}

/// How many test writes may fail.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Limit {
    /// The greatest share.
    pub(crate) failed: f64,
    /// Only the writes of this time count.
    pub(crate) window: HumanDuration,
}

/// Something that must happen.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Step {
    /// What happens, or what somebody does.
    pub(crate) what: String,
    /// A script on the user's machine that succeeds when it has happened. It knows the numbers of `nodes` and of `sealed`
    /// ones, the `leader` and the `first_leader`.
    pub(crate) until: String,
}

impl Plan {
    /// All plans that are compiled in.
    pub(crate) fn all() -> anyhow::Result<Vec<Self>> {
        SHIPPED.iter().map(|(name, _)| Self::find(name)).collect()
    }

    /// Finds a plan by its name, or reads a file.
    pub(crate) fn find(named: &str) -> anyhow::Result<Self> {
        let text = match SHIPPED.iter().find(|(name, _)| *name == named) {
            Some((_, text)) => (*text).to_owned(),
            None => std::fs::read_to_string(named).with_context(|| {
                format!("there is no plan or file `{named}`; `gameday plan` lists the plans")
            })?,
        };
        parse(&text).with_context(|| format!("invalid plan {named}"))
    }

    /// Checks the values that the user has set.
    pub(crate) fn check_settings(&self, given: &BTreeMap<String, String>) -> anyhow::Result<()> {
        let plan = &self.name;
        for name in given.keys() {
            let is_known = self.settings.contains_key(name);
            ensure!(is_known, "the plan {plan} has no setting `{name}`");
        }
        for (name, meaning) in &self.settings {
            let is_set = given.contains_key(name);
            ensure!(
                is_set,
                "the plan {plan} needs --set {name}=VALUE: {meaning}"
            );
        }
        Ok(())
    }
}

fn parse(text: &str) -> anyhow::Result<Plan> {
    let plan: Plan = toml::from_str(text)?;
    let is_name = |name: &String| {
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte == b'_';
        name.bytes().all(is_plain) && !name.starts_with('_')
    };
    let (lasts, limit) = (plan.lasts.as_millis(), plan.limit);
    ensure!(LASTS_MS.contains(&lasts), "for: must be 1s to 2h");
    let is_share = (0.0..1.0).contains(&limit.failed);
    ensure!(is_share, "limit.failed: must be at least 0 and below 1");
    ensure!(
        limit.window.as_millis() >= 1_000,
        "limit.window: must be at least 1s"
    );
    ensure!(
        plan.settings.keys().all(is_name),
        "settings: names consist of a-z and _"
    );
    let does_something = plan.fault.is_some() || !plan.steps.is_empty();
    ensure!(does_something, "needs a [fault] or a [[step]]");
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shipped_plans_have_their_names_and_short_runbooks() {
        for (plan, (name, _)) in Plan::all().unwrap().iter().zip(SHIPPED) {
            assert_eq!(plan.name, *name);
            assert!((3..=10).contains(&plan.runbook.lines().count()), "{name}");
        }
    }

    #[test]
    fn invalid_plans_name_the_field() {
        let text = SHIPPED[0].1;
        for (from, to, field) in [
            ("\"20s\"", "\"3h\"", "for:"),
            ("failed = 0.5", "failed = 1.0", "limit.failed:"),
            ("\"10s\"", "\"10ms\"", "limit.window:"),
            ("[limit]", "[settings]\nPATH = \"x\"\n[limit]", "settings:"),
        ] {
            let why = parse(&text.replace(from, to)).unwrap_err();
            assert!(why.to_string().starts_with(field), "{why}");
        }
    }

    #[test]
    fn settings_must_match_the_plan() {
        let plan = Plan::find("unreachable-kms").unwrap();
        let set = |name: &str| BTreeMap::from([(name.to_owned(), "kms:443".to_owned())]);
        assert!(plan.check_settings(&set("address")).is_ok());
        let why = plan.check_settings(&BTreeMap::new()).unwrap_err();
        assert!(why.to_string().contains("--set address=VALUE: HOST:PORT"));
        assert!(plan.check_settings(&set("pid")).is_err());
    }
}

//! Plans of game days. Those in `chaos/gamedays` are compiled in.

use crate::human_duration::HumanDuration;
use crate::target::Target;
use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use toml::de::{DeTable, DeValue};

macro_rules! shipped {
    ($($name:literal)*) => {
        /// Name and content of the files in `chaos/gamedays`.
        pub(crate) const SHIPPED: &[(&str, &str)] = &[
            $(($name, include_str!(concat!("../../../../chaos/gamedays/", $name, ".toml"))),)*
        ];
    };
}

shipped! {
    "leader-loss" "region-loss" "holder-region-loss" "sealed-majority"
    "unreachable-kms" "unreachable-identity-provider" "failed-rotation" "leaked-credential"
    "restore" "quorum-loss"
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
    /// A script in the root namespace that must succeed before the rehearsal and after it. Changes nothing.
    #[serde(default)]
    pub(crate) baseline: String,
    /// A script that runs on the user's machine before the fault, with `holdfast` commands in the namespace `gameday`.
    #[serde(default)]
    pub(crate) prepare: String,
    pub(crate) fault: Option<Fault>,
    /// When it ends early.
    #[serde(default)]
    pub(crate) limit: Limit,
    #[serde(default)]
    pub(crate) objectives: Objectives,
    /// A built-in procedure, in place of test load, fault and steps.
    pub(crate) drill: Option<Drill>,
    /// What must happen, in this order.
    #[serde(default, rename = "step")]
    pub(crate) steps: Vec<Step>,
}

/// What the verdict compares the measured values with.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Objectives {
    pub(crate) rto: Option<HumanDuration>,
    pub(crate) rpo: Option<HumanDuration>,
}

/// A procedure on throwaway nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Drill {
    Restore,
    QuorumLoss,
}

/// A fault that a node injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Injection {
    Isolate,
    /// It cannot reach the setting `address`.
    Block,
}

/// The leader, compared with the one before the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ExpectedLeader {
    New,
    Same,
}

/// What happens to some nodes: an injection, or scripts on their hosts, which can use the functions in `faults.sh`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Fault {
    pub(crate) target: Target,
    pub(crate) inject: Option<Injection>,
    /// They go on serving. Otherwise a majority of the voters must remain.
    #[serde(default)]
    pub(crate) keeps_serving: bool,
    /// A block proves nothing unless a node tries to reach the address.
    #[serde(default)]
    pub(crate) needs_attempt: bool,
    /// Fails if the fault cannot begin. Changes nothing.
    #[serde(default)]
    pub(crate) check: String,
    #[serde(default)]
    pub(crate) begin: String,
    /// Ends the fault. May run twice, and after a `begin` that failed.
    #[serde(default)]
    pub(crate) end: String,
}

/// How many test writes may fail.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Limit {
    /// The greatest share.
    pub(crate) failed: f64,
    /// Only the writes of this time count.
    pub(crate) window: HumanDuration,
}

impl Default for Limit {
    fn default() -> Self {
        Self { failed: 0.5, window: HumanDuration::millis(10_000) }
    }
}

/// Something that must happen.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Step {
    /// What happens, or what somebody does.
    pub(crate) what: String,
    pub(crate) leader: Option<ExpectedLeader>,
    /// A script on the user's machine that succeeds when it has happened. See `steps` for its variables.
    #[serde(default)]
    pub(crate) until: String,
    /// Once it has happened, it must remain true until the end.
    #[serde(default)]
    pub(crate) lasting: bool,
    /// A script that must succeed from the start to the end.
    #[serde(default)]
    pub(crate) always: String,
}

impl Plan {
    /// All plans that are compiled in.
    pub(crate) fn all() -> anyhow::Result<Vec<Self>> {
        SHIPPED.iter().map(|(name, _)| Self::find(name)).collect()
    }

    /// Finds a plan by its name, or reads a file.
    pub(crate) fn find(named: &str) -> anyhow::Result<Self> {
        parse(&Self::source(named)?).with_context(|| format!("invalid plan {named}"))
    }

    /// The text of that plan.
    pub(crate) fn source(named: &str) -> anyhow::Result<String> {
        if let Some((_, text)) = SHIPPED.iter().find(|(name, _)| *name == named) {
            return Ok((*text).to_owned());
        }
        let text = holdfast_text::read(named.as_ref()).with_context(|| {
            format!(
                "`{named}` is not among the plans of `gameday plan`, and cannot be read as a file"
            )
        })?;
        Ok(text.to_string())
    }

    /// Whether it works with the user's cluster.
    pub(crate) fn needs_cluster(&self) -> bool {
        self.drill != Some(Drill::QuorumLoss)
    }

    /// Checks the values that the user has set.
    pub(crate) fn check_settings(&self, given: &BTreeMap<String, String>) -> anyhow::Result<()> {
        let plan = &self.name;
        if let Some(address) = given.get("address")
            && self.fault.as_ref().is_some_and(|fault| fault.inject == Some(Injection::Block))
        {
            let parts = address.rsplit_once(':');
            let is_valid = parts.is_some_and(|(host, port)| {
                url::Host::parse(host).is_ok() && port.parse::<u16>().is_ok()
            });
            ensure!(is_valid, "--set address={address}: must be HOST:PORT");
        }
        for name in given.keys() {
            let is_known = self.settings.contains_key(name);
            ensure!(is_known, "the plan {plan} has no setting `{name}`");
        }
        for (name, meaning) in &self.settings {
            let is_set = given.contains_key(name);
            ensure!(
                is_set || self.drill.is_some(),
                "the plan {plan} needs --set {name}=VALUE: {meaning}"
            );
        }
        Ok(())
    }
}

pub(crate) fn parse(text: &str) -> anyhow::Result<Plan> {
    let plan: Plan = toml::from_str(text)?;
    let require = |holds: bool, field: &str, what: &str| {
        ensure!(holds, "line {}: {field}: {what}", line_of(text, field));
        Ok(())
    };
    let (lasts, limit) = (plan.lasts.as_millis(), plan.limit);
    let is_name =
        (1..=128).contains(&plan.name.chars().count()) && !plan.name.contains(char::is_control);
    require(is_name, "name", "must be 1 to 128 printable characters")?;
    require(LASTS_MS.contains(&lasts), "for", "must be 1s to 2h")?;
    require((0.0..1.0).contains(&limit.failed), "limit.failed", "must be at least 0 and below 1")?;
    let is_long = limit.window.as_millis() >= 1_000;
    require(is_long, "limit.window", "must be at least 1s")?;
    for name in plan.settings.keys() {
        let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte == b'_';
        let is_name = name.bytes().all(is_plain) && name.starts_with(|first| first != '_');
        require(is_name, &format!("settings.{name}"), "names consist of a-z and _")?;
    }
    for (holds, field, what) in plan.fault.iter().flat_map(|fault| fault_rules(fault, &plan, text))
    {
        require(holds, field, what)?;
    }
    for (at, step) in (1..).zip(&plan.steps) {
        require(
            step.leader.is_some() || !step.until.is_empty() || !step.always.is_empty(),
            &format!("step.{at}"),
            "needs `until`, `always` or `leader`",
        )?;
    }
    let is_live = plan.fault.is_some() || !plan.steps.is_empty();
    require(is_live || plan.drill.is_some(), "name", "this plan needs a [fault] or a [[step]]")?;
    require(
        plan.drill.is_none() || !is_live && plan.prepare.is_empty() && plan.baseline.is_empty(),
        "drill",
        "excludes `baseline`, `prepare`, [fault] and [[step]]",
    )?;
    Ok(plan)
}

/// Whether each rule holds, its field, and what it demands.
fn fault_rules(fault: &Fault, plan: &Plan, text: &str) -> [(bool, &'static str, &'static str); 5] {
    let blocks = fault.inject == Some(Injection::Block);
    [
        (fault.inject.is_some() || !fault.begin.is_empty(), "fault", "needs `inject` or `begin`"),
        (fault.begin.is_empty() || line_of(text, "fault.end") > 0, "fault.begin", "needs `end`"),
        (
            !blocks || plan.settings.contains_key("address"),
            "fault.inject",
            "needs `address` under [settings]",
        ),
        (
            fault.inject.is_none() || blocks == fault.keeps_serving,
            "fault.inject",
            "`keeps_serving` must be true for block, and false for isolate",
        ),
        (blocks || !fault.needs_attempt, "fault.needs_attempt", "is only for block"),
    ]
}

/// The line of a field such as `limit.window` or `step.1`; 0 if it is absent.
fn line_of(text: &str, field: &str) -> usize {
    let Ok(root) = DeTable::parse(text) else {
        return 0;
    };
    let root = DeValue::Table(root.into_inner());
    let found = field.splitn(2, '.').try_fold((&root, 0), |(value, _), key| {
        let inner =
            value.get(key).or_else(|| value.get(key.parse::<usize>().ok()?.checked_sub(1)?))?;
        Some((inner.get_ref(), inner.span().start))
    });
    found.map_or(0, |(_, at)| text[..at].matches('\n').count() + 1)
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
    fn invalid_plans_name_the_line() {
        let text = SHIPPED[0].1;
        for (from, to, says) in [
            ("\"20s\"", "\"3h\"", "for:"),
            ("failed = 0.5", "failed = 1.0", "limit.failed:"),
            ("\"10s\"", "\"10ms\"", "limit.window:"),
            ("[fault]", "settings.PATH = 'x'\n[fault]", "settings.PATH:"),
            ("[fault]", "drill = 'restore'\n[fault]", "drill:"),
            ("\"isolate\"", "\"block\"", "`address`"),
            ("\"isolate\"", "\"burn\"", "burn"),
            ("rto =", "rt =", "rt"),
            ("inject =", "needs_attempt = true\ninject =", "for block"),
            ("\"pause\"\nend =", "'pause'\n#", "`end`"),
            ("[[step]]", "[[step]]\nwhat = 'x'\n[[step]]", "`until`"),
        ] {
            let line = text.split_once(from).unwrap().0.matches('\n').count() + 1;
            let why = parse(&text.replace(from, to)).unwrap_err().to_string();
            assert!(why.contains(&format!("line {line}")) && why.contains(says), "{why}");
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

//! `sys/gameday/results`: the verdicts of the last game days.

use holdfast_access::acl_of_caller;
use holdfast_barrier::{Name, Stored};
use holdfast_contract::{Call, Field, FieldKind, Refusal, Reply, Route, SysContext, SysMethod};
use holdfast_types::{Class, NamespaceId, rfc3339};
use holdfast_wire::{RehearsalResult, Rehearsals};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// Maximum number of stored results.
const RESULTS_MAX: usize = 50;
/// Maximum length of a plan's name in characters. An operator's name is truncated to it.
const PLAN_CHARS_MAX: usize = 128;
const REHEARSED: &[&str] = &["failover", "restore", "other"];
const VERDICTS: &[&str] = &["passed", "failed", "inconclusive"];

pub(crate) static ROUTES: &[Route] = &[Route::new(
    "gameday/results",
    "Lists the results of game days, newest first, or records one. Only recording needs `sudo`.",
    &[
        Field::new("plan", FieldKind::Text, "Name of the plan.").public(),
        Field::new(
            "rehearsed",
            FieldKind::Text,
            "What the plan rehearses: `failover`, `restore` or `other`.",
        )
        .one_of(REHEARSED)
        .public(),
        Field::new("verdict", FieldKind::Text, "`passed`, `failed` or `inconclusive`.")
            .one_of(VERDICTS)
            .public(),
        Field::new("rto_ms", FieldKind::Integer, "The measured RTO in milliseconds.").public(),
        Field::new("rpo_ms", FieldKind::Integer, "The measured RPO in milliseconds.").public(),
        Field::new("report_sha256", FieldKind::Text, "SHA-256 of the report, in hexadecimal.")
            .public(),
    ],
    &[SysMethod::read(list), SysMethod::write(record)],
)];

#[derive(Clone, Default, Serialize, Deserialize)]
struct GameDayResults {
    /// Newest first.
    results: Vec<RehearsalResult>,
}

impl Stored for GameDayResults {
    const VERSION: u8 = 1;
}

fn name() -> Name {
    Name::new(NamespaceId::ROOT, Class::Config).with("game day results")
}

fn load(ctx: &mut SysContext<'_>) -> Result<GameDayResults, Refusal> {
    ctx.require_root_namespace()?;
    let stored = ctx.txn.load::<GameDayResults>(&name())?;
    Ok(stored.as_deref().cloned().unwrap_or_default())
}

fn list(ctx: &mut SysContext<'_>, _: &Call) -> Result<Reply, Refusal> {
    let results = load(ctx)?.results;
    Ok(Reply::json(json!(Rehearsals { results })))
}

fn record(ctx: &mut SysContext<'_>, call: &Call) -> Result<Reply, Refusal> {
    let mut results = load(ctx)?.results;
    let caller = ctx.caller.ok_or(Refusal::Denied)?;
    if !acl_of_caller(ctx.txn, caller, ctx.namespace_path)?.has_sudo("sys/gameday/results") {
        return Err(Refusal::Denied);
    }
    super::require_format(ctx.txn)?;
    let text = |name, wanted: &str, is_valid: &dyn Fn(&str) -> bool| match call.fields.text(name) {
        Some(text) if is_valid(text) => Ok(text.to_owned()),
        _ => Err(Refusal::field(name, &format!("must be {wanted}"))),
    };
    let choice = |name, all: &[&str]| text(name, &all.join(" or "), &|one| all.contains(&one));
    let time = |name| match call.fields.integer(name) {
        Some(..0) => Err(Refusal::field(name, "must not be negative")),
        ms => Ok(ms.map(i64::unsigned_abs)),
    };
    let is_name = |plan: &str| {
        (1..=PLAN_CHARS_MAX).contains(&plan.chars().count()) && !plan.contains(char::is_control)
    };
    let is_hash = |hash: &str| hash.len() == 64 && hash.bytes().all(|b| b.is_ascii_hexdigit());
    let result = RehearsalResult {
        plan: text("plan", &format!("1 to {PLAN_CHARS_MAX} printable characters"), &is_name)?,
        rehearsed: choice("rehearsed", REHEARSED)?,
        verdict: choice("verdict", VERDICTS)?,
        rto_ms: time("rto_ms")?,
        rpo_ms: time("rpo_ms")?,
        report_sha256: text("report_sha256", "64 hexadecimal digits", &is_hash)?,
        time: rfc3339(ctx.txn.date(ctx.now_ms())),
        operator: caller.display_name.chars().take(PLAN_CHARS_MAX).collect(),
    };
    results.insert(0, result);
    if results.len() > RESULTS_MAX {
        // `operator check` needs the newest result of each kind and verdict.
        let kinds: Vec<_> = results.iter().map(|one| (&one.rehearsed, &one.verdict)).collect();
        let oldest = (0..kinds.len()).rfind(|at| kinds[..*at].contains(&kinds[*at]));
        results.remove(oldest.expect("there are more results than kinds"));
    }
    ctx.txn.store(&name(), &GameDayResults { results })?;
    Ok(Reply::none())
}

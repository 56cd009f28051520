//! Checks tokens and credentials. Once the revocation of a token or of an ancestor is acknowledged, no node may accept the token for
//! an operation that must be up to date. Tokens whose revocation was never requested must keep working and must be
//! revocable. The root token, which all other operations use, must always work.

use crate::linearizability::index::Returned;
use crate::verdict::{VerdictBuilder, by_operations};
use crate::{Action, History, Operation, Outcome, SingleUse, Verdict};
use std::collections::BTreeMap;

/// Maximum number of ancestors followed, in case a history contains a cycle.
const DEPTH_MAX: usize = 1_000;

#[derive(Default)]
struct Token<'a> {
    parent: Option<u64>,
    created: Option<&'a Operation>,
    /// Revocations that may have taken effect.
    revokes: Vec<&'a Operation>,
    /// Revocations that were refused as if the token did not exist.
    refused: Vec<&'a Operation>,
    /// Uses, including the creation of child tokens, in order of invocation.
    uses: Vec<&'a Operation>,
}

/// Checks all tokens of a history.
#[must_use]
pub fn revocation(history: &History) -> Verdict {
    let mut verdict = VerdictBuilder::new("revocation");
    for op in history.operations.iter().filter(|op| refused_root(op)) {
        let what = format!("node {} refused the root token in operation {}", op.node, op.id);
        verdict.add_violation(by_operations(what, &[op]));
    }
    let (tokens, returned) = (tokens(history), Returned::of(history));
    for (label, token) in &tokens {
        verdict.add_checked(token.uses.len());
        let above = lineage(*label, &tokens);
        let revokes: Vec<&Operation> = above
            .iter()
            .flat_map(|label| tokens.get(label).map_or(&[][..], |token| &token.revokes))
            .copied()
            .collect();
        check_revoked(*label, token, &revokes, &returned, &mut verdict);
        check_denied(*label, token, &revokes, &mut verdict);
    }
    let summary = format!("{} token uses were accepted or refused correctly", verdict.total());
    verdict.finish(summary)
}

fn tokens(history: &History) -> BTreeMap<u64, Token<'_>> {
    let mut tokens: BTreeMap<u64, Token<'_>> = BTreeMap::new();
    for op in &history.operations {
        match op.action {
            Action::CreateToken { token, parent } => {
                let made = tokens.entry(token).or_default();
                (made.parent, made.created) = (parent, Some(op));
                if let Some(parent) = parent {
                    tokens.entry(parent).or_default().uses.push(op);
                }
            }
            Action::UseToken { token, .. } => tokens.entry(token).or_default().uses.push(op),
            Action::RevokeToken { token } if op.may_have_happened() => {
                tokens.entry(token).or_default().revokes.push(op);
            }
            Action::RevokeToken { token } if op.outcome == Outcome::Denied => {
                tokens.entry(token).or_default().refused.push(op);
            }
            _ => {}
        }
    }
    tokens
}

/// Whether the root token was refused in an operation that must be up to date.
fn refused_root(op: &Operation) -> bool {
    let by_root = matches!(
        op.action,
        Action::Put { .. }
            | Action::Get { .. }
            | Action::GetVersion { .. }
            | Action::Delete { .. }
            | Action::List { .. }
            | Action::CreateToken { parent: None, .. }
            | Action::Issue { .. }
    );
    by_root && op.is_linearizable() && op.outcome == Outcome::Denied
}

/// A token and all its ancestors.
fn lineage(label: u64, tokens: &BTreeMap<u64, Token<'_>>) -> Vec<u64> {
    let above = |label: &u64| tokens.get(label).and_then(|token| token.parent);
    std::iter::successors(Some(label), above).take(DEPTH_MAX).collect()
}

fn check_revoked(
    label: u64,
    token: &Token<'_>,
    revokes: &[&Operation],
    returned: &Returned<'_>,
    verdict: &mut VerdictBuilder,
) {
    for used in token.uses.iter().filter(|used| used.is_ok()) {
        let is_due = |revoke: &Operation| used.must_reflect(revoke) || returned.binds(used, revoke);
        let mut acknowledged = revokes.iter().filter(|revoke| revoke.is_ok());
        if let Some(revoke) = acknowledged.find(|revoke| is_due(revoke)) {
            let what = format!(
                "node {} accepted revoked token {label} in operation {}; operation {} had revoked it",
                used.node, used.id, revoke.id
            );
            verdict.add_violation(by_operations(what, &[revoke, used]));
        }
    }
}

/// A token may be refused only after its revocation was requested, and must then stay refused.
fn check_denied(
    label: u64,
    token: &Token<'_>,
    revokes: &[&Operation],
    verdict: &mut VerdictBuilder,
) {
    let linearizable = || token.uses.iter().filter(|used| used.is_linearizable());
    let denied = || linearizable().filter(|used| used.outcome == Outcome::Denied);
    let valid = |used: &&&Operation| {
        let made = token.created.filter(|created| created.is_ok());
        made.filter(|created| created.is_before(used))
            .is_some_and(|_| !revokes.iter().any(|revoke| !used.is_before(revoke)))
    };
    for used in denied().chain(&token.refused).filter(valid) {
        let what = format!(
            "node {} refused token {label} in operation {}, although no revocation had been requested",
            used.node, used.id
        );
        verdict.add_violation(by_operations(what, &[used]));
    }
    let made = token.created;
    let after_creation = |used: &&&Operation| made.is_none_or(|made| made.is_before(used));
    let first = denied().filter(after_creation).min_by_key(|used| (used.end_ns(), used.id));
    let Some(first) = first else { return };
    for used in linearizable().filter(|used| used.is_ok() && first.is_before(used)) {
        let what = format!(
            "token {label} was refused in operation {} and accepted again by node {} in operation {}",
            first.id, used.node, used.id
        );
        verdict.add_violation(by_operations(what, &[first, used]));
    }
}

#[derive(Default)]
struct Credential<'a> {
    created: Option<&'a Operation>,
    /// In order of invocation.
    uses: Vec<&'a Operation>,
}

/// Checks credentials that can be used once: secret IDs that allow one login, and wrapping tokens. At most one use is
/// accepted. A use is refused only if an earlier or concurrent one may have been accepted, and no later one is accepted.
/// A wrapping token returns the content that was wrapped.
#[must_use]
pub fn single_use(history: &History) -> Verdict {
    let mut credentials: BTreeMap<u64, Credential<'_>> = BTreeMap::new();
    for op in &history.operations {
        match op.action {
            Action::Issue { credential, .. } => {
                credentials.entry(credential).or_default().created = Some(op);
            }
            Action::Redeem { credential, .. } => {
                credentials.entry(credential).or_default().uses.push(op);
            }
            _ => {}
        }
    }
    let mut verdict = VerdictBuilder::new("single-use");
    for (label, credential) in &credentials {
        verdict.add_checked(credential.uses.len());
        check_accepted(*label, credential, &mut verdict);
        check_refused(*label, credential, &mut verdict);
    }
    let summary = format!(
        "{} uses of single-use credentials were accepted or refused correctly",
        verdict.total()
    );
    verdict.finish(summary)
}

fn check_accepted(label: u64, credential: &Credential<'_>, verdict: &mut VerdictBuilder) {
    let accepted = || credential.uses.iter().filter(|used| used.is_ok());
    for (first, second) in accepted().zip(accepted().skip(1)) {
        let what = format!(
            "credential {label} was accepted twice, in operations {} and {}",
            first.id, second.id
        );
        verdict.add_violation(by_operations(what, &[first, second]));
    }
    let wraps = |used: &&&Operation| {
        let kind = SingleUse::WrappingToken;
        matches!(used.action, Action::Redeem { kind: found, .. } if found == kind)
    };
    for used in accepted().filter(wraps) {
        if used.seen().and_then(|seen| seen.value) != Some(label) {
            let what = format!(
                "operation {} did not return the content wrapped for token {label}",
                used.id
            );
            verdict.add_violation(by_operations(what, &[used]));
        }
    }
}

fn check_refused(label: u64, credential: &Credential<'_>, verdict: &mut VerdictBuilder) {
    let created = credential.created.filter(|created| created.is_ok());
    let refused = |used: &&&Operation| {
        let valid = created.is_some_and(|created| created.is_before(used));
        valid && used.outcome == Outcome::Denied
    };
    for refused in credential.uses.iter().filter(refused) {
        let explains = |other: &&Operation| other.may_have_happened() && !refused.is_before(other);
        if !credential.uses.iter().any(explains) {
            let what = format!(
                "node {} refused credential {label} in operation {}, although it had not been used",
                refused.node, refused.id
            );
            verdict.add_violation(by_operations(what, &[refused]));
        }
        let later = |other: &&&Operation| other.is_ok() && refused.is_before(other);
        if let Some(accepted) = credential.uses.iter().find(later) {
            let what = format!(
                "credential {label} was refused in operation {} and accepted later by node {} in operation {}",
                refused.id, accepted.node, accepted.id
            );
            verdict.add_violation(by_operations(what, &[refused, accepted]));
        }
    }
}

//! Password policies: how to generate passwords for other systems, such as databases.
//!
//! A password is chosen uniformly from all passwords that meet the rules: candidates that break a rule are discarded.

use holdfast_barrier::{Appended, FormatGate, Name, ScanGuard, Stored, Txn, TxnError};
use holdfast_contract::{Refusal, mounts};
use holdfast_hcl::{self as syntax, Member, Node, SyntaxError};
use holdfast_types::NamespaceId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use zeroize::Zeroizing;

/// Maximum size of a password policy in bytes.
const TEXT_BYTES_MAX: usize = 16 * 1024;
/// Allowed lengths of a password.
const LENGTHS: std::ops::RangeInclusive<usize> = 4..=1024;
/// Maximum number of distinct characters per password policy. One random byte selects each.
const CHARSET_MAX: usize = 256;
/// Maximum number of rules per password policy.
const RULES_MAX: usize = 64;
/// Maximum number of candidates tried per generated password.
const CANDIDATES_MAX: usize = 10_000;
/// Maximum number of character checks per generated password. Policies with long passwords and many
/// rules get fewer candidates.
const TESTS_MAX: usize = 1 << 24;
/// Maximum number of candidates within which a new password policy must produce a password. An
/// accepted policy therefore almost never fails.
const TRIAL_CANDIDATES_MAX: usize = 100;

/// The policy for passwords when none is configured: 20 characters, at least one of each kind.
const DEFAULT: &str = r#"
    length = 20
    rule "charset" { charset = "abcdefghijklmnopqrstuvwxyz" min-chars = 1 }
    rule "charset" { charset = "ABCDEFGHIJKLMNOPQRSTUVWXYZ" min-chars = 1 }
    rule "charset" { charset = "0123456789" min-chars = 1 }
    rule "charset" { charset = "-" min-chars = 1 }
"#;

/// A parsed password policy.
#[derive(Debug, PartialEq, Eq)]
struct PasswordPolicy {
    length: usize,
    rules: Vec<Charset>,
    /// The characters of all rules, each once.
    charset: Vec<char>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Charset {
    /// Sorted, each once.
    characters: Vec<char>,
    at_least: usize,
}

/// Why a password policy was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {what}")]
pub(crate) struct PasswordPolicyError {
    line: usize,
    what: &'static str,
}

impl From<SyntaxError> for PasswordPolicyError {
    fn from(error: SyntaxError) -> Self {
        Self { line: error.line, what: error.what }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredPasswordPolicy {
    pub(crate) text: String,
    /// The policy was written with `entropy_source=platform`, which is also the default.
    pub(crate) names_platform: bool,
}

impl Stored for StoredPasswordPolicy {
    const VERSION: u8 = 2;
    const APPENDED: &'static [Appended] =
        &[Appended { format: FormatGate::WRITTEN_FORMS, members: &["names_platform"] }];
}

impl PasswordPolicy {
    fn parse(text: &str) -> Result<Self, PasswordPolicyError> {
        let wrong = |line, what| Err(PasswordPolicyError { line, what });
        if text.len() > TEXT_BYTES_MAX {
            return wrong(1, "the policy is larger than 16 KiB");
        }
        let (mut length, mut rules) = (0, Vec::new());
        for Member { key, value, line } in syntax::read(text)? {
            match key.as_str() {
                "length" => length = number(value, line)?,
                "rule" => add_rules(value, line, &mut rules)?,
                _ => {
                    return wrong(
                        line,
                        "expected \"length\" or \"rule\"; unlike Vault, Holdfast refuses other keys: remove it",
                    );
                }
            }
        }
        let mut charset: Vec<char> =
            rules.iter().flat_map(|rule: &Charset| rule.characters.iter().copied()).collect();
        charset.sort_unstable();
        charset.dedup();
        if !LENGTHS.contains(&length) {
            return wrong(1, "\"length\" must be from 4 to 1024");
        }
        if charset.is_empty() || charset.len() > CHARSET_MAX {
            return wrong(1, "the rules must have 1 to 256 different characters");
        }
        Ok(Self { length, rules, charset })
    }

    /// Generates a password from a password policy. `None` if no candidate meets the rules.
    fn generate(&self, txn: &Txn, candidates: usize) -> Option<Zeroizing<String>> {
        (0..candidates.min(TESTS_MAX / (self.length * self.rules.len())))
            .map(|_| self.candidate(txn))
            .find(|candidate| self.rules.iter().all(|rule| rule.is_met(candidate)))
    }

    fn candidate(&self, txn: &Txn) -> Zeroizing<String> {
        // Larger bytes are discarded, so that all characters are equally likely.
        let usable = 256 - 256 % self.charset.len();
        // No growth, which would leave copies in memory.
        let mut password = Zeroizing::new(String::with_capacity(self.length * 4));
        let mut random = Zeroizing::new([0; 64]);
        let mut length = 0;
        while length < self.length {
            txn.fill_random(&mut *random);
            let chosen = random.iter().map(|byte| usize::from(*byte)).filter(|byte| *byte < usable);
            for byte in chosen.take(self.length - length) {
                password.push(self.charset[byte % self.charset.len()]);
                length += 1;
            }
        }
        password
    }
}

impl Charset {
    fn is_met(&self, password: &str) -> bool {
        let own = |c: &char| self.characters.binary_search(c).is_ok();
        self.at_least == 0 || password.chars().filter(own).count() >= self.at_least
    }
}

fn number(value: Node, line: usize) -> Result<usize, PasswordPolicyError> {
    let (Node::Number(text) | Node::Text(text)) = value else {
        let what = "expected a whole number";
        return Err(PasswordPolicyError { line, what });
    };
    text.parse().map_err(|_| PasswordPolicyError { line, what: "expected a whole number" })
}

/// Reads `rule "charset" {…}`, in JSON also lists of rules and of character sets.
fn add_rules(
    value: Node,
    line: usize,
    rules: &mut Vec<Charset>,
) -> Result<(), PasswordPolicyError> {
    let wrong = |line, what| Err(PasswordPolicyError { line, what });
    let members = match value {
        Node::Object(members) => members,
        Node::List(items) => {
            return items.into_iter().try_for_each(|item| add_rules(item, line, rules));
        }
        _ => return wrong(line, "a rule must be a block"),
    };
    for Member { key, value, line } in members {
        if key != "charset" {
            return wrong(line, "the only kind of rule is \"charset\"");
        }
        let blocks = match value {
            Node::List(blocks) => blocks,
            block => vec![block],
        };
        for block in blocks {
            if rules.len() == RULES_MAX {
                return wrong(line, "there are more than 64 rules");
            }
            rules.push(charset(block, line)?);
        }
    }
    Ok(())
}

fn charset(block: Node, line: usize) -> Result<Charset, PasswordPolicyError> {
    let wrong = |line, what| Err(PasswordPolicyError { line, what });
    let Node::Object(members) = block else {
        return wrong(line, "a rule must be a block");
    };
    let mut rule = Charset::default();
    for Member { key, value, line } in members {
        match (key.as_str(), value) {
            ("charset", Node::Text(text)) if !text.contains(char::is_control) => {
                rule.characters = text.chars().collect();
                rule.characters.sort_unstable();
                rule.characters.dedup();
            }
            ("min-chars", value) => rule.at_least = number(value, line)?,
            _ => {
                return wrong(line, "expected \"charset\", printable text, or \"min-chars\"");
            }
        }
    }
    if rule.characters.is_empty() {
        return wrong(line, "a rule must have a \"charset\"");
    }
    Ok(rule)
}

/// The parent of all password policies of a namespace.
fn root(namespace: NamespaceId) -> Name {
    mounts::prefix(namespace, mounts::SYSTEM).with("password-policies")
}

/// The names of all password policies, sorted.
pub(crate) fn list(txn: &mut Txn, namespace: NamespaceId) -> Result<Vec<String>, TxnError> {
    let stored = txn.list(&root(namespace), ScanGuard::PointInTime)?;
    Ok(stored.into_iter().map(|child| child.component).collect())
}

/// Loads a password policy.
pub(crate) fn load(
    txn: &mut Txn,
    namespace: NamespaceId,
    name: &str,
) -> Result<Option<Arc<StoredPasswordPolicy>>, TxnError> {
    txn.load(&root(namespace).with(name))
}

/// Creates or replaces a password policy.
///
/// # Errors
/// [`Refusal::Invalid`] when the text is invalid, or hardly any password meets the rules.
pub(crate) fn store(
    txn: &mut Txn,
    namespace: NamespaceId,
    name: &str,
    new: &StoredPasswordPolicy,
) -> Result<(), Refusal> {
    let policy = PasswordPolicy::parse(&new.text)
        .map_err(|why| Refusal::Invalid(format!("invalid password policy: {why}")))?;
    if policy.generate(txn, TRIAL_CANDIDATES_MAX).is_none() {
        let text = "invalid password policy: almost no password meets the rules; use a greater length or smaller \"min-chars\"";
        return Err(Refusal::Invalid(text.to_owned()));
    }
    Ok(txn.store(&root(namespace).with(name), new)?)
}

/// Deletes a password policy, if it exists.
pub(crate) fn delete(txn: &mut Txn, namespace: NamespaceId, name: &str) -> Result<(), TxnError> {
    txn.delete(&root(namespace).with(name))
}

/// Generates a password with a policy. An empty name stands for the default policy.
///
/// # Errors
/// [`Refusal::NotFound`] when the policy does not exist.
pub fn generate(
    txn: &mut Txn,
    namespace: NamespaceId,
    name: &str,
) -> Result<Zeroizing<String>, Refusal> {
    let text = if name.is_empty() {
        DEFAULT.to_owned()
    } else {
        load(txn, namespace, name)?.ok_or(Refusal::NotFound)?.text.clone()
    };
    let policy = PasswordPolicy::parse(&text)
        .map_err(|_| Refusal::Internal("stored password policy cannot be parsed"))?;
    let failed = Refusal::Internal("no password meets the rules of the policy");
    policy.generate(txn, CANDIDATES_MAX).ok_or(failed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{NS, TestNode};

    fn written(text: &str) -> StoredPasswordPolicy {
        StoredPasswordPolicy { text: text.to_owned(), names_platform: false }
    }

    #[test]
    fn passwords_meet_all_rules() {
        let node = TestNode::new();
        let mut txn = node.txn();
        let text = r#"length = 12
            rule "charset" { charset = "abcdef" min-chars = 4 }
            rule "charset" { charset = "01é" min-chars = 3 }"#;
        store(&mut txn, NS, "p", &written(text)).unwrap();
        let mut seen = std::collections::BTreeSet::new();
        for _ in 0..200 {
            let password = generate(&mut txn, NS, "p").unwrap();
            let count = |set: &str| password.chars().filter(|c| set.contains(*c)).count();
            assert_eq!(count("abcdef01é"), 12);
            assert!(count("abcdef") >= 4 && count("01é") >= 3);
            seen.extend(password.chars());
        }
        assert_eq!(seen.len(), 9);
        assert_eq!(generate(&mut txn, NS, "").unwrap().len(), 20);
        assert!(matches!(generate(&mut txn, NS, "q"), Err(Refusal::NotFound)));
    }

    #[test]
    fn json_and_hcl_are_the_same_policy() {
        let hcl = "length = 8 rule \"charset\" { charset = \"ab\" min-chars = 1 } rule \"charset\" { charset = \"c\" }";
        let parsed = PasswordPolicy::parse(hcl).unwrap();
        for json in [
            r#"{"length": 8, "rule": [{"charset": {"charset": "ab", "min-chars": 1}}, {"charset": {"charset": "c"}}]}"#,
            r#"{"length": "8", "rule": {"charset": [{"charset": "ab", "min-chars": 1}, {"charset": "c"}]}}"#,
        ] {
            assert_eq!(PasswordPolicy::parse(json).unwrap(), parsed, "{json}");
        }
    }

    #[test]
    fn useless_policies_are_rejected() {
        let node = TestNode::new();
        let rule = "rule \"charset\" { charset = \"ab\" min-chars = 1 }";
        for text in [
            "length = 20".to_owned(),
            format!("length = 3 {rule}"),
            format!("length = 1025 {rule}"),
            "length = 8 rule \"charset\" { charset = \"\" }".to_owned(),
            "length = 8 rule \"other\" { charset = \"a\" }".to_owned(),
            "length = 8 rule \"charset\" { charset = \"a\" min-chars = 9 }".to_owned(),
            format!("length = 8 {rule} colour = 1"),
        ] {
            let result = store(&mut node.txn(), NS, "p", &written(&text));
            assert!(matches!(result, Err(Refusal::Invalid(_))), "{text}");
        }
    }
}

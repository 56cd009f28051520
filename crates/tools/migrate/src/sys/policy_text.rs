//! Rewrites a policy that only Vault's parser accepts into one with the same effect.

use holdfast_access::{PatternError, PolicyError, parse_policy};
use holdfast_hcl::{Member, Node};
use serde_json::{Value as Json, json};

/// The policy as JSON; `None` if it needs no change, or if that does not help.
pub(crate) fn rewritten(text: &str) -> Option<String> {
    parse_policy(text).err()?;
    let mut rules = Vec::new();
    for member in holdfast_hcl::read(text).ok()? {
        match (member.key.as_str(), member.value) {
            ("name", _) => {}
            ("path", Node::Object(blocks)) => {
                for block in blocks.into_iter().filter(|block| !is_dropped(&block.key)) {
                    rules.push(json!({ block.key: merged(block.value, true)? }));
                }
            }
            _ => return None,
        }
    }
    let text = format!("{:#}", json!({ "path": rules }));
    parse_policy(&text).is_ok().then_some(text)
}

/// Whether Vault ignores the rule for this path. Vault drops a rule with an unknown template, also
/// one that denies. Unlike Holdfast, it knows `time.now`.
fn is_dropped(path: &str) -> bool {
    let parsed = parse_policy(&json!({ "path": { path: {} } }).to_string());
    matches!(parsed, Err(PolicyError::Pattern { why: PatternError::Template(_), .. }))
        && !path.contains("time.")
        && !path.contains('|')
}

/// Vault joins the lists of a rule's repeated attribute, and takes the last of its texts.
fn merged(node: Node, is_rule: bool) -> Option<Json> {
    Some(match node {
        Node::Text(text) => text.into(),
        Node::Number(text) => Json::Number(text.parse().ok()?),
        Node::Boolean(flag) => flag.into(),
        Node::Null => Json::Null,
        Node::List(items) => {
            items.into_iter().map(|item| merged(item, false)).collect::<Option<_>>()?
        }
        Node::Object(members) => {
            let mut all = json!({});
            for Member { key, value, .. } in members {
                match (&mut all[key], merged(value, false)?) {
                    (old @ Json::Null, new) => *old = new,
                    (old @ Json::String(_), new) if is_rule => *old = new,
                    (Json::Array(old), Json::Array(new)) if is_rule => old.extend(new),
                    _ => return None,
                }
            }
            all
        }
    })
}

//! A block of Vault's configuration. The translation takes its keys, and those that remain are reported.

use crate::Error;
use holdfast_hcl::{Member, Node};

/// The keys that have not been taken. Has no `Debug`, because their values may be credentials.
#[derive(Clone, Default)]
pub(super) struct Block(Vec<Member>);

/// Keys that a later file does not replace. Of the TTLs, Vault takes the longest, so each is examined.
const CUMULATIVE: [&str; 4] = ["listener", "seal", "default_lease_ttl", "max_lease_ttl"];

/// Merges files, each a name and a text, as Vault does: a later key replaces an earlier one, unless it is empty.
pub(super) fn parse(files: &[(&str, &str)]) -> Result<Block, Error> {
    let mut all = Vec::<Member>::new();
    for (name, text) in files {
        let mut later = holdfast_hcl::read_config(text)
            .map_err(|why| Error::Config(format!("{name} is not valid HCL or JSON: {why}")))?;
        later.retain(|new| !matches!(&new.value, Node::Text(text) if text.is_empty()));
        let stays = |key: &str| CUMULATIVE.contains(&key) || later.iter().all(|new| new.key != key);
        all.retain(|old| stays(&old.key));
        all.append(&mut later);
    }
    Ok(Block(all))
}

/// In JSON, a block can be a list of objects.
fn members(node: Node) -> Vec<Member> {
    match node {
        Node::Object(members) => members,
        Node::List(items) => items.into_iter().flat_map(members).collect(),
        _ => Vec::new(),
    }
}

fn scalar(node: &Node) -> Option<String> {
    match node {
        Node::Text(text) | Node::Number(text) => Some(text.clone()),
        Node::Boolean(flag) => Some(flag.to_string()),
        _ => None,
    }
}

impl Block {
    /// Takes a key if `read` accepts its value.
    fn take<T>(&mut self, key: &str, read: impl FnOnce(&Node) -> Option<T>) -> Option<T> {
        let at = self.0.iter().rposition(|member| member.key == key)?;
        let value = read(&self.0[at].value)?;
        self.0.remove(at);
        Some(value)
    }

    pub(super) fn text(&mut self, key: &str) -> Option<String> {
        self.take(key, scalar)
    }

    /// Takes a key if `read` accepts its value as a text.
    pub(super) fn parsed<T>(
        &mut self,
        key: &str,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        self.take(key, |node| read(&scalar(node)?))
    }

    pub(super) fn flag(&mut self, key: &str) -> Option<bool> {
        self.parsed(key, |text| match text.to_lowercase().as_str() {
            "1" | "t" | "true" => Some(true),
            "0" | "f" | "false" => Some(false),
            _ => None,
        })
    }

    /// A list, or a text with commas.
    pub(super) fn list(&mut self, key: &str) -> Option<Vec<String>> {
        self.take(key, |node| match node {
            Node::List(items) => items.iter().map(scalar).collect(),
            other => Some(scalar(other)?.split(',').map(|item| item.trim().to_owned()).collect()),
        })
    }

    /// Takes all keys with this name. Returns whether there was one.
    pub(super) fn discard(&mut self, key: &str) -> bool {
        self.0.extract_if(.., |member| member.key == key).count() > 0
    }

    /// The contents of all blocks with this name.
    pub(super) fn nested(&mut self, key: &str) -> Self {
        let found = self.0.extract_if(.., |member| member.key == key);
        Self(found.flat_map(|member| members(member.value)).collect())
    }

    /// The blocks with this name, and their labels.
    pub(super) fn labeled(&mut self, key: &str) -> Vec<(String, Self)> {
        let labels = self.nested(key).0.into_iter();
        labels.map(|label| (label.key, Self(members(label.value)))).collect()
    }

    /// The names of the remaining keys.
    pub(super) fn rest(self) -> Vec<String> {
        let mut names: Vec<String> = self.0.into_iter().map(|member| member.key).collect();
        names.sort_unstable();
        names.dedup();
        names
    }
}

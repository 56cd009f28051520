//! Who created and deleted the versions of a secret, and who changed it last.

use data_encoding::BASE64;
use holdfast_contract::{Context, FormatGate, Refusal};
use holdfast_types::NamespaceId;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use sha2::{Digest as _, Sha256};

/// Maximum number of changes of author, and of deletions, that the metadata of a KV v2 secret
/// remembers. Older versions show no author.
pub(super) const AUTHORS_MAX: usize = 256;
/// Maximum length in characters of the display name in the metadata of a KV v2 secret. Longer names
/// are truncated.
const ACTOR_CHARS_MAX: usize = 128;

/// What an author did. The positions are stored: never reuse one.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    Create,
    Update,
    Patch,
    Delete,
    Undelete,
    Upgrade,
}

/// Vault's `client_id`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
enum ClientId {
    None,
    Entity(String),
    /// For a token without an entity: the hash of its policies and namespace.
    Policies([u8; 32]),
}

/// A client and its change.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Author {
    actor: String,
    action: Action,
    client: ClientId,
}

impl Author {
    /// The caller; `None` in jobs, and while some node could not read the record.
    pub fn of(ctx: &Context<'_>, action: Action) -> Result<Option<Self>, Refusal> {
        let Some(caller) = ctx.caller else {
            return Ok(None);
        };
        if !ctx.txn.supports(FormatGate::KV_AUTHORS)? {
            return Ok(None);
        }
        let client = if caller.entity_id.is_empty() {
            let namespace = match caller.home.id {
                NamespaceId::ROOT => "root".to_owned(),
                id => id.to_string(),
            };
            let text = format!("{}\0{namespace}", caller.policies.join("\x7f"));
            ClientId::Policies(Sha256::digest(text).into())
        } else {
            ClientId::Entity(caller.entity_id.clone())
        };
        Ok(Some(Self {
            actor: caller.shown_name().chars().take(ACTOR_CHARS_MAX).collect(),
            action,
            client,
        }))
    }

    /// The author of secrets that were written before the mount had versions.
    pub(super) fn upgrade() -> Self {
        Self { actor: "kv_upgrade".to_owned(), action: Action::Upgrade, client: ClientId::None }
    }

    pub fn shown(&self) -> Json {
        let operation = match self.action {
            Action::Create => "create",
            Action::Update => "update",
            Action::Patch => "patch",
            Action::Delete => "delete",
            Action::Undelete => "undelete",
            Action::Upgrade => "upgrade",
        };
        let mut shown = json!({ "actor": self.actor, "operation": operation });
        match &self.client {
            ClientId::None => {}
            ClientId::Entity(id) => {
                shown["entity_id"] = id.as_str().into();
                shown["client_id"] = id.as_str().into();
            }
            ClientId::Policies(hash) => shown["client_id"] = BASE64.encode(hash).into(),
        }
        shown
    }
}

/// An author in an import, with the members that responses have.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct DescribedAuthor {
    actor: String,
    operation: String,
    entity_id: String,
    client_id: String,
}

impl DescribedAuthor {
    pub(super) fn author(&self) -> Author {
        let limited = |text: &str| -> String { text.chars().take(ACTOR_CHARS_MAX).collect() };
        let hash = BASE64.decode(self.client_id.as_bytes()).ok();
        let client = match hash.and_then(|hash| <[u8; 32]>::try_from(hash).ok()) {
            _ if !self.entity_id.is_empty() => ClientId::Entity(limited(&self.entity_id)),
            Some(hash) => ClientId::Policies(hash),
            None => ClientId::None,
        };
        let action = match self.operation.as_str() {
            "create" => Action::Create,
            "patch" => Action::Patch,
            "delete" => Action::Delete,
            "undelete" => Action::Undelete,
            "upgrade" => Action::Upgrade,
            // Vault's name for all other writes.
            _ => Action::Update,
        };
        Author { actor: limited(&self.actor), action, client }
    }
}

/// The authors of one secret.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Authors {
    /// An entry applies from its version up to the next entry, because one client usually writes
    /// many versions.
    created: Vec<(u64, Option<Author>)>,
    deleted: Vec<(u64, Author)>,
    pub last: Option<Author>,
}

impl Authors {
    pub(super) fn creator(&self, number: u64) -> Option<&Author> {
        let (_, author) = self.created.iter().rfind(|(from, _)| *from <= number)?;
        author.as_ref()
    }

    pub(super) fn deleter(&self, number: u64) -> Option<&Author> {
        let (_, author) = self.deleted.iter().find(|(of, _)| *of == number)?;
        Some(author)
    }

    /// Records the author of the newest version, and forgets those of versions before `first`.
    pub(super) fn create(&mut self, number: u64, author: Option<Author>, first: u64) {
        if self.creator(number) != author.as_ref() {
            self.created.push((number, author.clone()));
        }
        self.last = author;
        let before = self.created.partition_point(|(from, _)| *from <= first);
        let excess = self.created.len().saturating_sub(AUTHORS_MAX);
        self.created.drain(..before.saturating_sub(1).max(excess));
        self.deleted.retain(|(of, _)| *of >= first);
    }

    /// Records who deleted a version, or restored it.
    pub(super) fn delete(&mut self, number: u64, author: Option<Author>) {
        self.deleted.retain(|(of, _)| *of != number);
        let deleter = author.clone().filter(|by| by.action != Action::Undelete);
        self.deleted.extend(deleter.map(|by| (number, by)));
        let excess = self.deleted.len().saturating_sub(AUTHORS_MAX);
        self.deleted.drain(..excess);
        self.last = author;
    }
}

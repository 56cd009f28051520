//! `static-roles/{name}` and `static-creds/{name}`: existing users whose access keys are changed regularly.

use super::{ROTATE, root, upstream};
use crate::rotation::static_role::{self, Static};
use crate::rotation::{Credential, Rotating, Rotation};
use crate::support::fields::{ROLE, joined, text};
use crate::support::{input, object};
use holdfast_connectors::aws::Task;
use holdfast_contract::storage::Collection;
use holdfast_contract::{Calendar, Call, Context, Field, Object, Refusal, Reply, Stored};
use holdfast_types::rfc3339_sortable;
use serde::{Deserialize, Serialize};

const OWN_FIELDS: [Field; 2] = [ROLE, text("username", "Name of the user in AWS.")];
pub(super) const FIELDS: &[Field] = joined![OWN_FIELDS, static_role::FIELDS];

/// An IAM user whose access key is rotated. Has no `Debug`, because it contains secrets.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct StaticRole {
    username: String,
    /// Ids of the access keys that the user had before. One of them can stay until the first change, so that clients can
    /// move to the new key.
    found: Vec<String>,
    rotation: Rotation,
}

impl Stored for StaticRole {
    const VERSION: u8 = 1;
}

impl Rotating for StaticRole {
    const RECORDS: Collection<Self> = Collection::new("static-role");
    const JOB: &'static str = ROTATE;
    const READ: &'static str = "static-creds/";
    const ROTATE: &'static str = "rotate-role/";

    fn rotation(&self) -> &Rotation {
        &self.rotation
    }

    fn rotation_mut(&mut self) -> &mut Rotation {
        &mut self.rotation
    }

    /// AWS chooses id and secret.
    fn choose(&self, _: &mut Context<'_>, _: &str) -> Result<Credential, Refusal> {
        Ok(Credential::default())
    }

    fn set(&self, ctx: &mut Context<'_>, _: &str, _: &Credential) -> Result<Credential, Refusal> {
        let keep = if self.rotation.is_set() {
            vec![self.rotation.current.id.clone()]
        } else {
            self.found.clone()
        };
        let task = Task::ReplaceKey { user: self.username.clone(), keep };
        let account = root::load(ctx)?.account();
        let key = upstream::new_key(ctx, account, task)?;
        Ok(Credential { id: key.id, secret: String::clone(&key.secret) })
    }

    fn end(&self, ctx: &mut Context<'_>, _: &str, previous: &Credential) -> Result<(), Refusal> {
        let task = Task::DeleteKey { user: self.username.clone(), id: previous.id.clone() };
        let account = root::load(ctx)?.account();
        upstream::change(ctx, account, task).map(drop)
    }
}

/// `static-creds/{name}`. Unlike the other engines, Vault's answers 404 for an unknown role.
pub(super) fn credentials(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    StaticRole::RECORDS.load(ctx, call.param("name"))?.ok_or(Refusal::NotFound)?;
    static_role::credentials::<StaticRole>(ctx, call)
}

impl Static for StaticRole {
    fn update(&mut self, call: &Call, stored: Option<&Self>) -> Result<Option<String>, Refusal> {
        input::text(&call.fields, "username", &mut self.username)?;
        if self.username.is_empty() {
            return Err(Refusal::field("username", "is required"));
        }
        if stored.is_some_and(|old| old.username != self.username) {
            return Err(static_role::immutable("username"));
        }
        Ok(None)
    }

    fn onboard(&mut self, ctx: &mut Context<'_>, _: &Call) -> Result<(), Refusal> {
        let account = root::load(ctx)?.account();
        let found = upstream::ask(ctx, account, Task::Keys(self.username.clone()))?;
        self.found = found.keys.iter().map(|key| key.id.clone()).collect();
        Ok(())
    }

    fn settings(&self, calendar: &Calendar, name: &str) -> Object {
        self.rotation.show_with(calendar, &[("name", name), ("username", &self.username)])
    }

    fn written(&self, calendar: &Calendar, name: &str) -> Reply {
        Reply::data(self.settings(calendar, name))
    }

    fn credential(&self, ctx: &Context<'_>, credential: &Credential) -> Object {
        let ttl_s = self.rotation.ttl_s(ctx);
        let expires_ms = ctx.now_ms().saturating_add(ttl_s.saturating_mul(1000));
        object::of([
            ("access_key", credential.id.as_str().into()),
            ("secret_key", credential.secret.as_str().into()),
            ("expiration", rfc3339_sortable(ctx.txn.date(expires_ms)).into()),
            ("ttl", ttl_s.into()),
        ])
    }
}

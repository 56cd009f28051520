//! `static-role/{name}` and `static-cred/{name}`: existing accounts whose passwords are changed regularly.

use super::directory::{Account, Find, set_password};
use super::{JOB, config, library, names};
use crate::rotation::static_role::{self, Accounts, Static};
use crate::rotation::{Credential, Rotating, Rotation};
use crate::support::fields::{ROLE, joined, text};
use crate::support::input;
use holdfast_contract::storage::Collection;
use holdfast_contract::{
    Appended, Calendar, Call, Context, Field, FormatGate, Object, Refusal, Stored,
};
use serde::{Deserialize, Serialize};

const OWN_FIELDS: [Field; 5] = [
    ROLE,
    text("username", "Name of the account."),
    text("dn", "DN of the account; searched for by default."),
    static_role::ALTERNATE_USERNAME,
    static_role::SKIP_IMPORT_ROTATION,
];
pub(super) const FIELDS: &[Field] = joined![OWN_FIELDS, static_role::FIELDS];

/// An account in the directory whose password is rotated. Has no `Debug`, because it contains
/// passwords.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct StaticRole {
    username: String,
    /// The name of the account's entry; empty if it is searched for.
    dn: String,
    /// The second account; empty if there is none.
    alternate_username: String,
    rotation: Rotation,
    /// The role was created without a rotation.
    skipped_import: bool,
    /// The password before the current one.
    last_password: String,
    /// The current password, while a rotation replaces it.
    replaced: String,
}

impl Stored for StaticRole {
    const VERSION: u8 = 3;
    const APPENDED: &'static [Appended] = &[
        Appended { format: FormatGate::LDAP_ENGINE_OPTIONS, members: &["skipped_import"] },
        Appended {
            format: FormatGate::LDAP_LAST_PASSWORD,
            members: &["last_password", "replaced"],
        },
    ];
}

impl Rotating for StaticRole {
    const RECORDS: Collection<Self> = Collection::new("static-role");
    const JOB: &'static str = JOB;
    const READ: &'static str = "static-cred/";
    const ROTATE: &'static str = "rotate-role/";
    const CONTINUE_MS: u64 = 1_000;

    fn rotation(&self) -> &Rotation {
        &self.rotation
    }

    fn rotation_mut(&mut self) -> &mut Rotation {
        &mut self.rotation
    }

    /// Checks that the directory answers. As soon as another password is chosen, it is not certain
    /// that the current one is valid. This must not happen while the directory does not answer.
    fn begin(&mut self, ctx: &mut Context<'_>, _: &str) -> Result<(), Refusal> {
        // With two accounts, the previous password belongs to the other one.
        if self.alternate_username.is_empty() && ctx.txn.supports(FormatGate::LDAP_LAST_PASSWORD)? {
            self.replaced.clone_from(&self.rotation.current.secret);
        }
        self.find(ctx)
    }

    fn settle(&mut self, _: &mut Context<'_>, _: &str, changed: bool) -> Result<(), Refusal> {
        let replaced = std::mem::take(&mut self.replaced);
        if changed {
            self.last_password = replaced;
        }
        Ok(())
    }

    fn choose(&self, ctx: &mut Context<'_>, _: &str) -> Result<Credential, Refusal> {
        let config = config::load(ctx)?;
        let password = config::new_password(ctx, &config)?;
        Ok(self.accounts().next(&self.rotation, &password))
    }

    fn set(
        &self,
        ctx: &mut Context<'_>,
        _: &str,
        credential: &Credential,
    ) -> Result<Credential, Refusal> {
        let config = config::load(ctx)?;
        let account = self.account(&credential.id);
        set_password(ctx, &config, account, &credential.secret)?;
        Ok(credential.clone())
    }
}

impl StaticRole {
    fn account(&self, username: &str) -> Account {
        if username == self.username && !self.dn.is_empty() {
            return Account::Dn(self.dn.clone());
        }
        Account::Name(username.to_owned())
    }

    /// Whether the role rotates the password of an account with this name.
    pub(super) fn uses(&self, name: &str) -> bool {
        self.accounts().names().any(|own| library::is_same(own, name))
    }

    fn accounts(&self) -> Accounts<'_> {
        Accounts { username: &self.username, alternate: &self.alternate_username }
    }

    /// Refuses an account whose password the engine changes in another way.
    fn check_free(&self, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        for account in self.accounts().names() {
            if library::contains(ctx, account)? {
                let text = "belongs to a library set, which changes its password (is already managed by the secrets engine)";
                return Err(Refusal::field("username", text));
            }
        }
        let config = config::load(ctx)?;
        let mut names = self.accounts().names().chain([self.dn.as_str()]);
        if names.any(|name| !name.is_empty() && config.is_own(name)) {
            let text = "is the engine's own account; use rotate-root to change its password";
            return Err(Refusal::field("username", text));
        }
        Ok(())
    }

    /// Checks that the directory has the accounts.
    fn find(&self, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        let config = config::load(ctx)?;
        let accounts = self.accounts().names().map(|name| self.account(name)).collect();
        ctx.lookup(&Find { config, accounts }).map(drop)
    }

    fn show_accounts(&self, calendar: &Calendar) -> Object {
        let alternate = ("alternate_username", self.alternate_username.as_str());
        let mut data = self.rotation.show_with(calendar, &[alternate]);
        data.insert("dn".to_owned(), self.dn.as_str().into());
        data
    }
}

impl Static for StaticRole {
    fn update(&mut self, call: &Call, stored: Option<&Self>) -> Result<Option<String>, Refusal> {
        names::writable(call)?;
        let fields = &call.fields;
        input::text(fields, "username", &mut self.username)?;
        input::text(fields, "dn", &mut self.dn)?;
        input::text(fields, "alternate_username", &mut self.alternate_username)?;
        self.accounts().check_names()?;
        if stored.is_some_and(|old| old.accounts() != self.accounts() || old.dn != self.dn) {
            return Err(static_role::immutable("username, dn, alternate_username"));
        }
        Ok(None)
    }

    fn check(&self, _: &mut Context<'_>, _: &str) -> Result<(), Refusal> {
        self.accounts().check_canary(&self.rotation)
    }

    fn onboard(&mut self, ctx: &mut Context<'_>, call: &Call) -> Result<(), Refusal> {
        self.check_free(ctx)?;
        let overlaps = |other: &Self| self.accounts().names().any(|name| other.uses(name));
        static_role::check_unused(ctx, self.accounts(), overlaps)?;
        let config = config::load(ctx)?;
        let skips = call.fields.boolean("skip_import_rotation");
        self.skipped_import = skips.unwrap_or(config.skip_import_rotation);
        if self.skipped_import {
            // As in Vault, the account need not exist before its first rotation.
            return Ok(());
        }
        self.find(ctx)
    }

    fn adopt(&mut self, ctx: &mut Context<'_>, _: &Call, last: &str) -> Result<(), Refusal> {
        self.skipped_import = !self.rotation.is_set();
        last.clone_into(&mut self.last_password);
        if self.rotation.check_idle().is_err() {
            self.replaced.clone_from(&self.rotation.current.secret);
        }
        self.check_free(ctx)
    }

    fn skipped_import(&self) -> Option<&str> {
        self.skipped_import.then_some(self.username.as_str())
    }

    fn settings(&self, calendar: &Calendar, _: &str) -> Object {
        let mut data = self.show_accounts(calendar);
        data.insert("username".to_owned(), self.username.as_str().into());
        data.retain(|_, value| !value.is_null());
        data
    }

    fn credential(&self, ctx: &Context<'_>, credential: &Credential) -> Object {
        let mut data = self.show_accounts(ctx.txn.calendar());
        if credential.id != self.username {
            data.remove("dn");
        }
        let is_current = *credential == self.rotation.current;
        let last = if is_current { &self.last_password } else { &self.replaced };
        data.insert("last_password".to_owned(), last.as_str().into());
        self.rotation.show_password(ctx, credential, &mut data);
        data
    }
}

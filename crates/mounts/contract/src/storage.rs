//! Typed access to the records of a mount. The names given to `new` are stored: never change one.

use crate::listing;
use crate::{Call, Context, MountName, Refusal, Reply, ScanGuard, Stored};
use std::marker::PhantomData;
use std::sync::Arc;

/// The records of one type in a folder of the mount, such as `role/{name}`.
pub struct Collection<T> {
    pub folder: &'static str,
    record: PhantomData<T>,
}

impl<T: Stored> Collection<T> {
    pub const fn new(folder: &'static str) -> Self {
        Self { folder, record: PhantomData }
    }

    /// The parent name of all records.
    pub fn parent(&self, ctx: &Context<'_>) -> MountName {
        ctx.root().with(self.folder)
    }

    pub fn contains(&self, ctx: &mut Context<'_>, name: &str) -> Result<bool, Refusal> {
        Ok(ctx.txn.contains(&self.parent(ctx).with(name))?)
    }

    pub fn load(&self, ctx: &mut Context<'_>, name: &str) -> Result<Option<Arc<T>>, Refusal> {
        Ok(ctx.txn.load(&self.parent(ctx).with(name))?)
    }

    /// Loads a record that a request refers to. If it is missing, fails with 400 and `error`.
    pub fn require(
        &self,
        ctx: &mut Context<'_>,
        name: &str,
        error: &str,
    ) -> Result<Arc<T>, Refusal> {
        self.load(ctx, name)?.ok_or_else(|| Refusal::Invalid(error.to_owned()))
    }

    /// A copy of a record to change, or the default if there is none.
    pub fn draft(&self, ctx: &mut Context<'_>, name: &str) -> Result<T, Refusal>
    where
        T: Clone + Default,
    {
        Ok(self.load(ctx, name)?.map(Arc::unwrap_or_clone).unwrap_or_default())
    }

    pub fn store(&self, ctx: &mut Context<'_>, name: &str, record: &T) -> Result<(), Refusal> {
        Ok(ctx.txn.store(&self.parent(ctx).with(name), record)?)
    }

    pub fn delete(&self, ctx: &mut Context<'_>, name: &str) -> Result<(), Refusal> {
        Ok(ctx.txn.delete(&self.parent(ctx).with(name))?)
    }

    /// The names of all records.
    pub fn names(
        &self,
        ctx: &mut Context<'_>,
        guard: ScanGuard<'_>,
    ) -> Result<Vec<String>, Refusal> {
        let children = ctx.txn.list(&self.parent(ctx), guard)?;
        Ok(children.into_iter().map(|child| child.component).collect())
    }

    pub fn has_at_least(&self, ctx: &mut Context<'_>, count: usize) -> Result<bool, Refusal> {
        Ok(ctx.txn.has_at_least(&self.parent(ctx), count, ScanGuard::SoftLimit)?)
    }

    /// Claims accounts for a new record. Returns whether a stored one `matches` them.
    pub fn claim_accounts<'a>(
        &self,
        ctx: &mut Context<'_>,
        accounts: impl Iterator<Item = &'a str>,
        matches: impl Fn(&T) -> bool,
    ) -> Result<bool, Refusal> {
        for account in accounts {
            ctx.txn.claim(&ctx.root().with("account claim"), account)?;
        }
        for name in self.names(ctx, ScanGuard::Claim)? {
            if self.load(ctx, &name)?.is_some_and(|found| matches(&found)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The response to LIST.
    pub fn list(&self, ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        listing::list(ctx, call, &self.parent(ctx))
    }

    /// The response to LIST, without the records of the page that are not `visible`.
    pub fn list_visible(
        &self,
        ctx: &mut Context<'_>,
        call: &Call,
        visible: fn(&T) -> bool,
    ) -> Result<Reply, Refusal> {
        let mut names = Vec::new();
        for name in listing::children(ctx, call, &self.parent(ctx))? {
            if self.load(ctx, &name)?.is_some_and(|found| visible(&found)) {
                names.push(name);
            }
        }
        Reply::keys(names)
    }
}

/// A record of which a mount has at most one, such as `config`.
pub struct Singleton<T> {
    name: &'static str,
    record: PhantomData<T>,
}

impl<T: Stored> Singleton<T> {
    pub const fn new(name: &'static str) -> Self {
        Self { name, record: PhantomData }
    }

    pub fn exists(&self, ctx: &mut Context<'_>) -> Result<bool, Refusal> {
        Ok(ctx.txn.contains(&ctx.root().with(self.name))?)
    }

    pub fn load(&self, ctx: &mut Context<'_>) -> Result<Option<Arc<T>>, Refusal> {
        Ok(ctx.txn.load(&ctx.root().with(self.name))?)
    }

    /// Loads the record. If it is missing, fails with 400 and `error`.
    pub fn require(&self, ctx: &mut Context<'_>, error: &str) -> Result<Arc<T>, Refusal> {
        self.load(ctx)?.ok_or_else(|| Refusal::Invalid(error.to_owned()))
    }

    /// A copy of the record to change, or the default if there is none.
    pub fn draft(&self, ctx: &mut Context<'_>) -> Result<T, Refusal>
    where
        T: Clone + Default,
    {
        Ok(self.load(ctx)?.map(Arc::unwrap_or_clone).unwrap_or_default())
    }

    pub fn store(&self, ctx: &mut Context<'_>, record: &T) -> Result<(), Refusal> {
        Ok(ctx.txn.store(&ctx.root().with(self.name), record)?)
    }

    pub fn delete(&self, ctx: &mut Context<'_>) -> Result<(), Refusal> {
        Ok(ctx.txn.delete(&ctx.root().with(self.name))?)
    }
}

//! Routes and handlers for records that clients manage by name, such as `roles/{name}`.

use holdfast_contract::listing::{AFTER, LIMIT};
use holdfast_contract::storage::Collection;
use holdfast_contract::{Call, Context, Field, Method, Refusal, Reply, Route, Stored};

/// A record that clients read, write, delete and list. Its name is the path parameter `name`.
pub(crate) trait Named: Stored {
    /// Where the records are stored.
    const ALL: Collection<Self>;

    /// The response to a read.
    fn show(&self, ctx: &Context<'_>, name: &str) -> Result<Reply, Refusal>;

    fn write(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal>;

    /// Whether a write needs the capability `update` rather than `create`.
    fn exists(ctx: &mut Context<'_>, call: &Call) -> Result<bool, Refusal> {
        Self::ALL.contains(ctx, call.param("name"))
    }

    fn delete(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
        Self::ALL.delete(ctx, call.param("name"))?;
        Ok(Reply::none())
    }
}

pub(crate) fn read<R: Named>(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let name = call.param("name");
    R::ALL.load(ctx, name)?.ok_or(Refusal::NotFound)?.show(ctx, name)
}

/// The route that lists the records.
pub(crate) const fn list<R: Named>(pattern: &'static str, summary: &'static str) -> Route {
    let methods = const { &[Method::list(|ctx, call| R::ALL.list(ctx, call))] };
    Route::new(pattern, summary, &[AFTER, LIMIT], methods)
}

/// The route that reads, writes and deletes one record.
pub(crate) const fn route<R: Named>(
    pattern: &'static str,
    summary: &'static str,
    fields: &'static [Field],
) -> Route {
    let methods =
        const { &[Method::read(read::<R>), Method::write(R::write), Method::delete(R::delete)] };
    Route::new(pattern, summary, fields, methods).exists(R::exists)
}

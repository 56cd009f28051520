//! Names of roles. They can contain slashes, such as `team/app`, and are listed like directories.

use crate::support::named_records::Named;
use holdfast_contract::{Call, Context, Refusal, Reply, ScanGuard, listing};

/// The name of a role to write.
pub(super) fn writable(call: &Call) -> Result<&str, Refusal> {
    let name = call.param("name");
    if name.is_empty() || call.path.is_directory() {
        let text = "is required, and must not end in a slash";
        return Err(Refusal::field("name", text));
    }
    Ok(name)
}

/// The response to LIST: the names directly below the call's path.
pub(super) fn list<R: Named>(ctx: &mut Context<'_>, call: &Call) -> Result<Reply, Refusal> {
    let directory = call.param("name").trim_matches('/');
    let mut keys = below(directory, R::ALL.names(ctx, ScanGuard::PointInTime)?.into_iter());
    keys.sort_unstable();
    keys.dedup();
    Reply::keys(listing::page(call, keys))
}

fn below(directory: &str, names: impl Iterator<Item = String>) -> Vec<String> {
    let keys = names.filter_map(|name| {
        let rest = if directory.is_empty() {
            &name
        } else {
            name.strip_prefix(directory)?.strip_prefix('/')?
        };
        let end = rest.find('/').map_or(rest.len(), |slash| slash + 1);
        Some(rest[..end].to_owned())
    });
    keys.collect()
}

#[cfg(test)]
mod tests {
    use super::below;

    #[test]
    fn names_are_listed_like_directories() {
        let all = ["a", "team/b", "team/x/c", "teams"].map(str::to_owned);
        assert_eq!(below("", all.clone().into_iter()), ["a", "team/", "team/", "teams"]);
        assert_eq!(below("team", all.into_iter()), ["b", "x/"]);
    }
}

//! What the entry of a mount says about its external plugin.

use crate::route::Guard;
use serde::{Deserialize, Serialize};

/// The plugin of a mount. Its name is the mount's kind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountPlugin {
    /// The version in the catalog; empty if it has none.
    pub version: String,
    /// The checksum of the program that was last started for the mount.
    pub sha256: String,
    /// The patterns of the paths that need `sudo`, as that program has reported them.
    pub sudo_paths: Vec<String>,
    /// The patterns of the paths that need no token.
    pub open_paths: Vec<String>,
    /// How often the mount was reloaded.
    pub reloads: u64,
}

/// What access to a path of a plugin requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PluginGuard {
    Open,
    Token,
    Sudo,
}

impl PluginGuard {
    /// That of a route of a plugin.
    #[must_use]
    pub const fn of(guard: Guard) -> Self {
        match guard {
            Guard::Open => Self::Open,
            Guard::Sudo => Self::Sudo,
            _ => Self::Token,
        }
    }
}

impl MountPlugin {
    /// The guard of a path within the mount. A path that is in both lists needs `sudo`.
    #[must_use]
    pub fn guard(&self, path: &str) -> PluginGuard {
        let any = |patterns: &[String], path| patterns.iter().any(|pattern| matches(pattern, path));
        // Many plugins take `config/` for `config`.
        if any(&self.sudo_paths, path) || any(&self.sudo_paths, path.trim_end_matches('/')) {
            PluginGuard::Sudo
        } else if any(&self.open_paths, path) {
            PluginGuard::Open
        } else {
            PluginGuard::Token
        }
    }
}

/// A final `*` makes a pattern a prefix, and `+` stands for one segment.
fn matches(pattern: &str, path: &str) -> bool {
    let prefix = pattern.strip_suffix('*');
    let (mut wanted, mut segments) =
        (prefix.unwrap_or(pattern).split('/').peekable(), path.split('/'));
    while let Some(part) = wanted.next() {
        let is_prefix = prefix.is_some() && wanted.peek().is_none();
        let fits = |segment: &str| match part {
            "+" => !segment.is_empty(),
            _ if is_prefix => segment.starts_with(part),
            _ => segment == part,
        };
        if !segments.next().is_some_and(fits) {
            return false;
        }
    }
    prefix.is_some() || segments.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::PluginGuard::{Open, Sudo, Token};
    use super::*;

    #[test]
    fn patterns_choose_the_guard() {
        let texts = |text: &str| text.split(' ').map(str::to_owned).collect();
        let plugin = MountPlugin {
            sudo_paths: texts("config keys/* login/admin"),
            open_paths: texts("login login/* ca* roles/+/public"),
            ..MountPlugin::default()
        };
        for (paths, expected) in [
            ("config config/ keys/ keys/a/b login/admin", Sudo),
            ("login login/a/b ca cab/c roles/a/public", Open),
            (" configs config/a keys logins roles/a/b/public roles/a/public/b roles/public", Token),
        ] {
            for path in paths.split(' ') {
                assert_eq!(plugin.guard(path), expected, "{path}");
            }
        }
        assert!(matches("*", "") && matches("*", "a/b"));
    }
}

//! What the server declares about the routes of a mount, and which of them serve a path.

use crate::api::{Ask, Client, Failure};
use crate::kit::Rights;
use serde::Deserialize;
use serde_json::Value as Json;

/// A secrets engine, an auth method, `sys/` or `identity/`.
#[derive(Deserialize)]
pub(crate) struct Mount {
    /// The full path, with a trailing slash.
    pub(super) path: String,
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) summary: String,
    /// In the order in which the server tries them.
    pub(crate) routes: Vec<Route>,
}

#[derive(Deserialize)]
pub(crate) struct Route {
    pub(crate) pattern: String,
    pub(super) summary: String,
    guard: Guard,
    /// Whether the body can have other members than the fields.
    pub(super) payload: bool,
    /// Whether a write keeps the fields that it leaves out.
    #[serde(default)]
    pub(super) merges: bool,
    /// Whether a write cannot change an object that exists.
    #[serde(default)]
    pub(super) creates_only: bool,
    /// Whether the user may do anything on a path below the pattern's constant beginning.
    pub(super) reachable: bool,
    pub(super) read: Option<Effect>,
    pub(super) list: Option<Effect>,
    pub(super) write: Option<Effect>,
    pub(super) delete: Option<Effect>,
    pub(crate) fields: Vec<Field>,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
enum Guard {
    None,
    Policy,
    Sudo,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub(super) enum Effect {
    Reads,
    Writes,
    /// An operation of the node itself.
    Node,
    /// The same, with a file as the body.
    Upload,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) older: Vec<String>,
    pub(crate) kind: Kind,
    pub(crate) place: Place,
    pub(crate) help: String,
    pub(crate) required: bool,
    pub(crate) secret: bool,
    pub(crate) common: bool,
    /// Whether it has no effect. Forms do not show it.
    pub(crate) inert: bool,
    pub(crate) default: Json,
    /// Whether a write without this secret removes it.
    pub(crate) resent: bool,
    /// The values of an enumeration.
    pub(crate) choices: Vec<String>,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    #[default]
    Text,
    Integer,
    Boolean,
    Duration,
    List,
    Statements,
    Map,
    Object,
    Any,
}

#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Place {
    Path,
    #[default]
    Input,
    Query,
}

/// The routes for the operations on one path.
pub(super) struct Target<'a> {
    pub(super) first: &'a Route,
    pub(super) read: Option<&'a Route>,
    pub(super) write: Option<&'a Route>,
    pub(super) delete: Option<&'a Route>,
}

impl Mount {
    /// The mount that a path is in.
    pub(crate) async fn of(client: Client<'_>, path: &str) -> Result<Self, Failure> {
        let path = format!("sys/internal/ui/routes/{}", path.trim_end_matches('/'));
        let body = client.send(Ask::new("GET", &path)).await?;
        serde_json::from_value(body).map_err(|_| Failure::no_page())
    }

    /// The route that lists a path, which is relative to the mount.
    pub(super) fn lister(&self, rest: &str) -> Option<&Route> {
        let rest = rest.trim_end_matches('/');
        self.routes.iter().find(|route| route.list.is_some() && route.fits(rest))
    }

    /// `None` if a path can only be listed, or is unknown.
    pub(super) fn target(&self, rest: &str) -> Option<Target<'_>> {
        let first = self.routes.iter().find(|route| route.fits(rest))?;
        if first.list.is_some() && first.folder() == Some(rest) && first.parameter().is_some() {
            return None;
        }
        // The server takes the first route with the operation. If that one takes an action's word for a name, as
        // `library/{name*}` does with `library/a/check-out`, the operation is not about this path.
        let serving = |operation: fn(&Route) -> Option<Effect>| {
            let mut routes = self.routes.iter();
            let route = routes.find(|route| operation(route).is_some() && route.fits(rest))?;
            let are_named = route.parameter().is_some() && first.parameter().is_some();
            let depth = |route: &Route| route.pattern.matches('/').count();
            let is_alike = are_named && depth(route) == depth(first);
            (is_alike || route.pattern == first.pattern).then_some(route)
        };
        let target = Target {
            first,
            read: serving(|route| route.read),
            write: serving(|route| route.write),
            delete: serving(|route| route.delete),
        };
        target.read.or(target.write).or(target.delete).map(|_| target)
    }

    /// The folder in which the names of a list have their pages: `keys` lists `keys/NAME` or `key/NAME`.
    pub(super) fn members(&self, list: &str) -> Option<String> {
        let list = list.trim_end_matches('/');
        let mut folders =
            [list, list.trim_end_matches('s')].map(|folder| format!("{folder}/")).into_iter();
        folders.find(|folder| self.target(&format!("{folder}NAME")).is_some())
    }
}

impl Route {
    /// Matches as the server's router does.
    fn fits(&self, path: &str) -> bool {
        let mut rest = path;
        for part in self.pattern.split('/').filter(|part| !part.is_empty()) {
            if part.ends_with("*}") {
                let tail = self.pattern.rsplit('}').next().unwrap_or_default();
                return rest.ends_with(tail);
            }
            let (component, after) = rest.split_once('/').unwrap_or((rest, ""));
            if rest.is_empty() || (!part.starts_with('{') && part != component) {
                return false;
            }
            rest = after;
        }
        rest.is_empty()
    }

    /// The name of the parameter at the end of the pattern.
    pub(super) fn parameter(&self) -> Option<&str> {
        parameter(self.pattern.rsplit('/').next()?)
    }

    /// The path of the route's list, if it needs no parameter.
    pub(super) fn folder(&self) -> Option<&str> {
        match self.pattern.split_once("/{") {
            None => Some(self.pattern.as_str()),
            Some((folder, rest)) => (rest.ends_with("*}") && !rest.contains('/')).then_some(folder),
        }
    }

    /// Whether the server chooses the names of the objects.
    pub(super) fn has_ids(&self) -> bool {
        let name = self.parameter().unwrap_or_default();
        matches!(name, "id" | "keyid" | "method_id") || name.ends_with("_ref")
    }

    /// The help for the parameter at the end of the pattern.
    pub(super) fn parameter_help(&self) -> &str {
        let field = self.parameter().and_then(|name| self.field(name));
        field.map_or("", |field| field.help.as_str())
    }

    /// The field that has this name, or had it.
    pub(super) fn field(&self, name: &str) -> Option<&Field> {
        let mut fields = self.fields.iter();
        fields.find(|field| field.name == name || field.older.iter().any(|older| older == name))
    }

    /// The fields that are not in the path.
    pub(super) fn inputs(&self) -> impl Iterator<Item = &Field> {
        self.fields.iter().filter(|field| field.place != Place::Path)
    }

    pub(super) fn allows(&self, rights: &Rights, path: &str, capabilities: &[&str]) -> bool {
        let is_granted = capabilities.iter().any(|wanted| rights.may(path, wanted));
        match self.guard {
            Guard::None => true,
            Guard::Policy => is_granted,
            Guard::Sudo => is_granted && rights.may(path, "sudo"),
        }
    }
}

impl<'a> Target<'a> {
    /// The route that writes, if the path holds settings that can be read without an effect. Only those are read when a page
    /// is loaded: other reads create credentials, or return them.
    pub(super) fn object(&self) -> Option<&'a Route> {
        let (read, write) = (self.read?, self.write?);
        let is_setting = |field: &Field| !field.secret && !field.inert;
        let is_stored = read.read == Some(Effect::Reads)
            && write.write == Some(Effect::Writes)
            && write.guard != Guard::None;
        (is_stored && (self.delete.is_some() || write.inputs().any(is_setting))).then_some(write)
    }
}

/// The name in a component of a pattern, if it is a parameter.
pub(super) fn parameter(component: &str) -> Option<&str> {
    let name = component.strip_prefix('{')?.strip_suffix('}')?;
    Some(name.trim_end_matches('*'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn mount(routes: &[(&str, Json)]) -> Mount {
        let route = |(pattern, operations): &(&str, Json)| {
            let mut route = operations.clone();
            let rest = json!({ "pattern": pattern, "summary": "", "guard": "policy", "payload": false,
                "reachable": true, "fields": [{ "name": "ttl" }] });
            let rest = rest.as_object().unwrap().clone();
            route.as_object_mut().unwrap().extend(rest);
            serde_json::from_value(route).unwrap()
        };
        Mount {
            path: "m/".to_owned(),
            kind: String::new(),
            summary: String::new(),
            routes: routes.iter().map(route).collect(),
        }
    }

    #[test]
    fn only_stored_settings_are_objects() {
        let all =
            json!({ "read": "reads", "list": "reads", "write": "writes", "delete": "writes" });
        let mount = mount(&[
            ("library/{name*}/check-out", json!({ "write": "writes" })),
            ("library/lock/{name*}", json!({ "write": "writes" })),
            ("library/{name*}", all),
            ("creds/{name}", json!({ "read": "writes", "write": "writes" })),
            ("static-creds/{name}", json!({ "read": "reads" })),
            ("snapshot", json!({ "read": "node", "write": "upload" })),
            ("to/gh/{name}", json!({ "write": "writes" })),
            ("to/{type}/{name}", json!({ "read": "reads" })),
        ]);
        let is_object = |path: &str| mount.target(path).unwrap().object().is_some();
        assert!(is_object("library/a/b") && is_object("to/gh/a"));
        for path in
            ["library/a/check-out", "library/lock/a", "creds/a", "static-creds/a", "snapshot"]
        {
            assert!(!is_object(path), "{path}");
        }
        assert!(mount.target("library/a/check-out").unwrap().delete.is_none());
        assert!(mount.target("library").is_none() && mount.lister("library/").is_some());
        assert!(mount.target("creds/a/b").is_none());
    }
}

//! Finds the route of a request.

use crate::decode::normal_name;
use crate::field::{Field, FieldKind, Place};
use crate::refusal::Refusal;
use crate::route::{Matched, Method, Operation, Route};
use holdfast_types::{CanonPath, PathError};

/// The parameter with the client's spelling of a name in the path, if routing changed it. Only for
/// reading it back: policies are checked on the normalised name.
pub const WRITTEN_NAME: &str = ":written";

/// Finds the first route that matches, and its method.
///
/// Normalises parameters of the kind [`FieldKind::Name`], also in the path. So policies are checked on the same name
/// that the handler uses.
///
/// # Errors
/// [`Refusal::NotFound`] when no pattern matches; [`Refusal::Unsupported`] when the matching routes do not have the
/// operation; [`Refusal::Invalid`] when a normalised name is not a valid path component.
pub fn route_call(
    tables: &'static [&'static [Route]],
    operation: Operation,
    path: &CanonPath,
) -> Result<Matched, Refusal> {
    let mut known = false;
    for route in tables.iter().copied().flatten() {
        let Some(params) = fit(route.pattern, path) else {
            continue;
        };
        known = true;
        let has = |method: &&Method| method.operation == operation;
        if let Some(method) = route.methods.iter().find(has) {
            return matched(route, method, path, params);
        }
    }
    Err(if known { Refusal::Unsupported } else { Refusal::NotFound })
}

fn matched(
    route: &'static Route,
    method: &'static Method,
    path: &CanonPath,
    mut params: Vec<(&'static str, String)>,
) -> Result<Matched, Refusal> {
    let mut written = None;
    for (name, text) in &mut params {
        if is_name(route, name) {
            let normal = normal_name(text);
            if normal != *text {
                written = Some(text.trim().to_owned());
            }
            *text = normal;
        }
    }
    let path = if let Some(written) = written {
        params.push((WRITTEN_NAME, written));
        fill(route.pattern, &params, path.is_directory())?
    } else {
        path.clone()
    };
    Ok(Matched { route, method, path, params })
}

/// Whether a parameter of the path is a name without regard to case.
fn is_name(route: &Route, param: &str) -> bool {
    let is_it = |field: &Field| {
        field.place == Place::Path && field.name == param && field.kind == FieldKind::Name
    };
    route.fields.iter().any(is_it)
}

impl Matched {
    /// Which components of the whole path are names without regard to case, counted from 0. `mount` is the path of the mount,
    /// with a trailing slash.
    #[must_use]
    pub fn names(&self, mount: &str) -> Vec<usize> {
        let before = mount.matches('/').count();
        let mut names = Vec::new();
        for (at, part) in self.route.pattern.split('/').enumerate() {
            let Some(param) = part.strip_prefix('{').and_then(|part| part.strip_suffix('}')) else {
                continue;
            };
            let name = param.trim_end_matches('*');
            if is_name(self.route, name) {
                let given = self.params.iter().find(|(known, _)| *known == name);
                let slashes = given.map_or(0, |(_, text)| text.matches('/').count());
                names.extend(before + at..=before + at + slashes);
            }
        }
        names
    }
}

/// Inserts parameters into a pattern.
fn fill(
    pattern: &str,
    params: &[(&'static str, String)],
    directory: bool,
) -> Result<CanonPath, Refusal> {
    let part = |part: &str| {
        let name = part.strip_prefix('{').and_then(|part| part.strip_suffix('}'));
        let name = name.map(|name| name.trim_end_matches('*'));
        let param = params.iter().find(|(known, _)| name == Some(*known));
        param.map_or_else(|| part.to_owned(), |(_, text)| text.clone())
    };
    let parts: Vec<String> = pattern.split('/').map(part).collect();
    let path =
        CanonPath::parse(&parts.join("/")).map_err(|why| Refusal::Invalid(why.to_string()))?;
    // The last component had only spaces.
    if path.is_directory() || path.as_str().is_empty() {
        return Err(Refusal::Invalid(PathError::EmptyComponent.to_string()));
    }
    Ok(if directory { path.into_directory() } else { path })
}

/// The parameters of a path; `None` if the pattern does not match.
fn fit(pattern: &'static str, path: &CanonPath) -> Option<Vec<(&'static str, String)>> {
    let mut params = Vec::new();
    let mut rest = path.as_str();
    for part in pattern.split('/').filter(|part| !part.is_empty()) {
        let Some(name) = part.strip_prefix('{').and_then(|part| part.strip_suffix('}')) else {
            rest = take_component(rest)
                .and_then(|(component, rest)| (component == part).then_some(rest))?;
            continue;
        };
        if let Some(name) = name.strip_suffix('*') {
            let (_, tail) = pattern.rsplit_once('}')?;
            params.push((name, rest.strip_suffix(tail)?.to_owned()));
            return Some(params);
        }
        let (component, after) = take_component(rest)?;
        params.push((name, component.to_owned()));
        rest = after;
    }
    rest.is_empty().then_some(params)
}

fn take_component(path: &str) -> Option<(&str, &str)> {
    if path.is_empty() { None } else { Some(path.split_once('/').unwrap_or((path, ""))) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fits(pattern: &'static str, path: &str) -> Option<Vec<(&'static str, String)>> {
        fit(pattern, &CanonPath::parse(path).unwrap())
    }

    #[test]
    fn patterns_match_components_and_remaining_path() {
        assert_eq!(fits("config", "config"), Some(vec![]));
        assert_eq!(fits("config", "config/x"), None);
        assert_eq!(fits("acl/{name}", "acl/a"), Some(vec![("name", "a".to_owned())]));
        assert_eq!(fits("acl/{name}", "acl"), None);
        assert_eq!(fits("data/{path*}", "data/a/b/"), Some(vec![("path", "a/b".to_owned())]));
        assert_eq!(fits("data/{path*}", "data"), Some(vec![("path", String::new())]));
        assert_eq!(fits("data/{path*}", "database"), None);
        assert_eq!(fits("{path*}", ""), Some(vec![("path", String::new())]));
        assert_eq!(
            fits("mounts/{path}/tune", "mounts/a/tune"),
            Some(vec![("path", "a".to_owned())])
        );
    }

    static NAMED: &[&[Route]] = &[&[Route::new(
        "acl/{name*}",
        "",
        &[Field::new("name", FieldKind::Name, "").in_path()],
        &[Method::read(|_, _| Err(Refusal::NotFound))],
    )]];

    #[test]
    fn names_are_normalised_before_policies_are_checked() {
        for spelling in ["acl/admin", "acl/ADMIN", "acl/ Admin"] {
            let path = CanonPath::parse(spelling).unwrap();
            let matched = route_call(NAMED, Operation::Read, &path).ok().unwrap();
            assert_eq!(matched.path.as_str(), "acl/admin", "{spelling}");
            assert_eq!(matched.params[0], ("name", "admin".to_owned()));
            assert_eq!(matched.names("sys/"), [2]);
        }
        let route = |path| route_call(NAMED, Operation::Read, &CanonPath::parse(path).unwrap());
        let nested = route("acl/Team/Web ").ok().unwrap();
        assert_eq!(nested.path.as_str(), "acl/team/web");
        assert_eq!(nested.names("sys/"), [2, 3]);
        for blank in ["acl/ ", "acl/a/ ", "acl/ ..", "acl/.. /a/.. "] {
            assert!(matches!(route(blank), Err(Refusal::Invalid(_))), "{blank}");
        }
    }
}

//! Pages that lead to others: the routes of a mount, and the names in a list.

use super::routes::{Route, parameter};
use super::{At, object, sentence, typed_name};
use crate::api::Failure;
use crate::kit::{Command, Editor, Input, List, Listing, Rights, Row, url};
use crate::reply::{Reply, redirect};
use crate::secrets::engine_page;

const ANYTHING: [&str; 4] = ["read", "create", "update", "delete"];

/// The routes of a mount that the user may use.
pub(super) async fn routes(at: &At<'_>) -> Result<Reply, Failure> {
    let mount = at.mount.path.trim_end_matches('/');
    let tune = format!("sys/mounts/{mount}/tune");
    let mut paths = vec![tune.clone()];
    for route in &at.mount.routes {
        if let Some(folder) = route.folder() {
            paths.extend([at.full(folder), at.full(&format!("{folder}/"))]);
        }
    }
    let rights = Rights::ask(at.client, &paths).await;
    let mut lists = Vec::new();
    // The beginnings of the patterns whose pages a list leads to.
    let mut listed: Vec<String> = Vec::new();
    for route in at.mount.routes.iter().filter(|route| route.list.is_some()) {
        let Some(name) = route.folder() else { continue };
        let folder = format!("{name}/");
        if route.reachable || route.allows(&rights, &at.full(&folder), &["list"]) {
            lists.push(Row::new(name, &at.url(&folder)).note(&sentence(&route.summary)));
            listed.extend(at.mount.members(name).map(|folder| format!("{folder}{{")));
        }
    }
    let (mut settings, mut actions) = (Vec::new(), Vec::new());
    for route in &at.mount.routes {
        let pattern = route.pattern.as_str();
        let is_listed = listed.iter().any(|start| pattern.starts_with(start.as_str()));
        let is_only_list = route.read.or(route.write).or(route.delete).is_none();
        let is_shown = !(is_listed || is_only_list && route.folder().is_some());
        if is_shown && is_allowed(at, &rights, route, pattern) {
            let target = at.mount.target(pattern);
            match target.and_then(|target| target.object()) {
                Some(_) => settings.push(row(at, route, pattern, pattern)),
                None => actions.push(row(at, route, pattern, pattern)),
            }
        }
    }
    let tunes = match mount.strip_prefix("auth/") {
        Some(name) => url("/ui/admin/auth", &[("mount", name)]),
        None => url("/ui/admin/engines", &[("mount", mount)]),
    };
    let own = engine_page(mount, &at.mount.kind).filter(|_| !mount.starts_with("auth/"));
    let mut page = at
        .page(mount)
        .tag(&at.mount.kind)
        .intro(&sentence(&at.mount.summary))
        .button_if(own.is_some(), "Use", &own.unwrap_or_default())
        .button_if(mount != "sys" && rights.may(&tune, "read"), "Tune", &tunes);
    let is_empty = lists.is_empty() && settings.is_empty() && actions.is_empty();
    for (title, rows) in [("Lists", lists), ("Settings", settings), ("Operations", actions)] {
        page = page.with_if(!rows.is_empty(), &List::new(title, "").rows(rows));
    }
    let nothing = List::new("", "Your policies allow nothing here.");
    page.with_if(is_empty, &nothing).show(at.browser)
}

/// `template` is the route's pattern, in which some or all parameters can have their values.
fn is_allowed(at: &At<'_>, rights: &Rights, route: &Route, template: &str) -> bool {
    if template.contains('{') {
        return route.reachable;
    }
    let is_listed = route.list.is_some();
    route.allows(rights, &at.full(template), &ANYTHING)
        || (is_listed && route.allows(rights, &at.full(&format!("{template}/")), &["list"]))
}

fn row(at: &At<'_>, route: &Route, label: &str, template: &str) -> Row {
    let address = if template.split('/').any(|part| parameter(part).is_some()) {
        url(&at.url(""), &[("route", template)])
    } else {
        at.url(template)
    };
    Row::new(&label.replace("*}", "}"), &address).note(&sentence(&route.summary))
}

/// Other routes about the same thing: those below its path, and those that take the same name, as `creds/NAME` does for
/// `roles/NAME`. `None` if the user may use none.
pub(super) async fn related(at: &At<'_>, own: &Route) -> Option<List> {
    let below = format!("{}/", own.pattern);
    let name = at.rest.split_once('/').map_or("", |(_, name)| name);
    let mut found: Vec<(&Route, String, String)> = Vec::new();
    for route in &at.mount.routes {
        if let Some(tail) = route.pattern.strip_prefix(&below) {
            found.push((route, tail.to_owned(), format!("{}/{tail}", at.rest)));
        } else if let Some(folder) = sibling(own, route) {
            let path = format!("{folder}/{name}");
            found.push((route, path.clone(), path));
        }
    }
    let mut paths: Vec<String> = Vec::new();
    for (_, _, template) in &found {
        paths.extend([at.full(template), at.full(&format!("{template}/"))]);
    }
    let rights = Rights::ask(at.client, &paths).await;
    found.retain(|(route, _, template)| is_allowed(at, &rights, route, template));
    let rows = found.iter().map(|(route, label, template)| row(at, route, label, template));
    (!found.is_empty()).then(|| List::new("Related", "").rows(rows))
}

/// The first component of an operation whose only parameter is described as that of the object is.
fn sibling<'a>(own: &Route, route: &'a Route) -> Option<&'a str> {
    let is_short = |route: &Route| route.pattern.matches('/').count() == 1;
    let is_same = own.parameter().is_some() && own.parameter_help() == route.parameter_help();
    let is_operation = own.delete.is_some() && route.delete.is_none() && route.list.is_none();
    let (folder, _) = route.pattern.split_once('/')?;
    let is_static = folder.starts_with("static") || folder == "rotate-role";
    let is_alike = is_static == own.pattern.starts_with("static");
    (is_short(own) && is_short(route) && is_same && is_operation && is_alike).then_some(folder)
}

/// Asks for the parameters of a route, and goes to the page of the path.
pub(super) fn parameters(at: &At<'_>) -> Result<Reply, Failure> {
    let template = at.browser.query.get("route");
    let route = at
        .mount
        .target(template)
        .map(|target| target.first)
        .or_else(|| at.mount.lister(template))
        .ok_or_else(Failure::no_page)?;
    let failure = match (at.browser.action() == "open").then(|| filled(at, template)) {
        Some(Ok(rest)) => return Ok(redirect(&at.url(&rest))),
        Some(Err(failure)) => Some(failure),
        None => None,
    };
    let mut editor = Editor::new(at.browser, "open", "Continue");
    for name in template.split('/').filter_map(parameter) {
        let field = route.field(name);
        let help = field.map_or_else(String::new, |field| sentence(&field.help));
        editor = editor.input(Input::text(name, name).help(&help));
    }
    at.page(&template.replace("*}", "}"))
        .intro(&sentence(&route.summary))
        .with(&editor.failed(failure.as_ref()))
        .show(at.browser)
}

fn filled(at: &At<'_>, template: &str) -> Result<String, Failure> {
    let mut parts = Vec::new();
    for part in template.split('/') {
        match parameter(part) {
            // The rest of a path can be empty.
            Some(name) if part.ends_with("*}") && at.browser.form.trimmed(name).is_empty() => {}
            Some(name) => parts.push(typed_name(at.browser, name)?),
            None => parts.push(part),
        }
    }
    Ok(parts.join("/"))
}

/// The names in a list, or the form that adds one.
pub(super) async fn names(at: &At<'_>) -> Result<Reply, Failure> {
    let name = at.rest.trim_end_matches('/');
    let route = at.mount.lister(name).ok_or_else(Failure::no_page)?;
    let (folder, members) = (format!("{name}/"), at.mount.members(name));
    let example = format!("{}NAME", members.as_deref().unwrap_or(&folder));
    let member = at.mount.target(&example);
    let stored = member.as_ref().and_then(|member| member.object());
    let named = stored.filter(|route| !route.has_ids());
    if let (true, Some(route), Some(members)) = (at.browser.query.has("new"), named, &members) {
        return Box::pin(object::new(at, route, members)).await;
    }
    // Objects with IDs are created by a write to their list, or to the path above it.
    let maker = [name, name.trim_end_matches("/id")].into_iter().find(|path| {
        let target = at.mount.target(path);
        stored.is_some() && target.is_some_and(|target| target.write.is_some())
    });
    let (creates, new) = match (named, maker) {
        (Some(_), _) => (at.full(&example), format!("{}?new", at.url(&folder))),
        (None, Some(maker)) => (at.full(maker), at.url(maker)),
        (None, None) => (at.full(&folder), String::new()),
    };
    let rights = Rights::ask(at.client, std::slice::from_ref(&creates)).await;
    let listing = Listing::fetch(at.browser, &at.full(&folder)).await?;
    let rows = listing.names.iter().map(|name| {
        let address = match &members {
            _ if name.ends_with('/') => at.url(&format!("{folder}{name}")),
            Some(members) => at.url(&format!("{members}{name}")),
            None => String::new(),
        };
        let info = &listing.info[name];
        let labels = ["name", "issuer_name", "key_name", "method_name"];
        let label = labels.iter().find_map(|label| info[*label].as_str());
        Row::new(name, &address)
            .note(label.filter(|label| *label != name.as_str()).unwrap_or_default())
    });
    let last = member.as_ref().and_then(|member| member.first.parameter());
    let template = format!("{}{{{}}}", example.trim_end_matches("NAME"), last.unwrap_or("name"));
    let open = url(&at.url(""), &[("route", &template)]);
    at.page(name)
        .intro(&sentence(&route.summary))
        .button_if(!new.is_empty() && rights.may_write(&creates), "New", &new)
        .button_if(member.is_some(), "Open by name", &open)
        .with(&listing.list("", "Nothing is here yet.").rows(rows))
        .with(&Command::new(at.client.namespace, "list").path(&at.full(name)))
        .show(at.browser)
}

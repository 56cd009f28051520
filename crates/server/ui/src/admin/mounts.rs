//! Secrets engines and auth methods: enable, tune, move and disable.

use super::calls::finish_as;
use super::deleted_mounts;
use crate::api::{Ask, Client, Failure, encoded};
use crate::api_pages::{Field, Fields, Kind, Mount, typed_name};
use crate::browser::Browser;
use crate::kit::{
    Command, Editor, Facts, Input, List, Note, Page, Rights, Row, confirmed, correctable, done,
    generated, url,
};
use crate::reply::Reply;
use crate::text::{members_of, plain, span};
use serde_json::{Map, Value as Json, json};

/// What differs between the two classes of mounts.
pub(super) struct Class {
    pub(super) title: &'static str,
    pub(super) page: &'static str,
    /// The path of the API that lists and enables them.
    table: &'static str,
    /// Their key in the responses of `sys/internal/ui/`.
    key: &'static str,
    /// What their paths begin with.
    prefix: &'static str,
    moves: &'static str,
    disables: &'static str,
    loss: &'static str,
    /// The path of the API that lists the deleted ones.
    pub(super) deleted: &'static str,
    pub(super) undeletes: &'static str,
    pub(super) purges: &'static str,
}

pub(super) static ENGINES: Class = Class {
    title: "Secrets engines",
    page: "/ui/admin/engines",
    table: "sys/mounts",
    key: "secret",
    prefix: "",
    moves: "secrets move",
    disables: "secrets disable",
    loss: "All its secrets, keys and settings are deleted, and its leases are revoked.",
    deleted: "sys/deleted-mounts",
    undeletes: "secrets undelete",
    purges: "secrets purge",
};

pub(super) static AUTH: Class = Class {
    title: "Auth methods",
    page: "/ui/admin/auth",
    table: "sys/auth",
    key: "auth",
    prefix: "auth/",
    moves: "auth move",
    disables: "auth disable",
    loss: "All its users, roles and settings are deleted, and its tokens are revoked.",
    deleted: "sys/deleted-auth",
    undeletes: "auth undelete",
    purges: "auth purge",
};

/// Types that cannot be moved or disabled.
const BUILT_IN: [&str; 4] = ["cubbyhole", "identity", "system", "token"];
const COMMON: [&str; 3] = ["description", "default_lease_ttl", "max_lease_ttl"];
/// Declared fields that the forms ask for in another way.
const REPLACED: [&str; 5] = ["type", "plugin_name", "config", "options", "user_lockout_config"];
/// A read returns these. A write takes them in `user_lockout_config`, without `user_`.
const LOCKOUT: [(&str, Kind, &str); 4] = [
    ("user_lockout_threshold", Kind::Integer, "Failed logins after which a user is locked out."),
    ("user_lockout_duration", Kind::Duration, "How long a user stays locked out."),
    (
        "user_lockout_counter_reset_duration",
        Kind::Duration,
        "Time without a failed login after which the count starts again.",
    ),
    ("user_lockout_disable", Kind::Boolean, "Never lock users out."),
];

impl Class {
    const fn is_auth(&self) -> bool {
        !self.prefix.is_empty()
    }

    fn may(&self, rights: &Rights, path: &str, capability: &str) -> bool {
        let needs_sudo = self.is_auth() && path.starts_with(self.table);
        rights.may(path, capability) && (!needs_sudo || rights.may(path, "sudo"))
    }

    pub(super) fn url(&self, name: &str) -> String {
        url(self.page, &[("mount", name)])
    }

    /// The page with what is in a mount.
    fn contents(&self, name: &str) -> String {
        if self.is_auth() || name == "sys" || name == "identity" {
            return generated(&format!("{}{name}/", self.prefix));
        }
        format!("/ui/secrets/{}/", encoded(name))
    }
}

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    class: &Class,
) -> Result<Reply, Failure> {
    if browser.query.has("new") {
        return Box::pin(new(browser, client, class)).await;
    }
    if browser.query.has("deleted") {
        return Box::pin(deleted_mounts::answer(browser, client, class)).await;
    }
    let (mounts, is_complete) = match client.read(class.table).await {
        Err(failure) if failure.is_denied() => {
            let mut visible = client.read("sys/internal/ui/mounts").await?;
            (visible[class.key].take(), false)
        }
        mounts => (mounts?, true),
    };
    let name = browser.query.get("mount").trim_matches('/');
    if !name.is_empty() {
        let entry = &mounts[format!("{name}/")];
        if entry.is_null() && is_complete {
            return Err(Failure::no_page());
        }
        let one = One { browser, client, class, name, entry };
        return Box::pin(one.answer()).await;
    }
    let example = format!("{}/NAME", class.table);
    let rights = Rights::ask(client, std::slice::from_ref(&example)).await;
    let rows = mounts.as_object().into_iter().flatten().map(|(path, entry)| {
        Row::new(path, &class.url(path.trim_end_matches('/')))
            .note(&plain(&entry["description"]))
            .tag("", &kind_of(entry))
    });
    let partial =
        format!("You may not read {}, so these are only those that you can use.", class.table);
    let new = format!("{}?new", class.page);
    let deleted = deleted_mounts::list(client, class).await;
    Page::new(class.title)
        .button_if(class.may(&rights, &example, "update"), "Enable", &new)
        .with_if(!is_complete, &Note::new("warn", &partial))
        .with(&List::new("", "There is none that you may see.").rows(rows))
        .with_if(deleted.is_some(), &deleted.unwrap_or_else(|| List::new("", "")))
        .show(browser)
}

fn kind_of(entry: &Json) -> String {
    match entry["options"]["version"].as_str() {
        Some(version) => format!("{} v{version}", plain(&entry["type"])),
        None => plain(&entry["type"]),
    }
}

/// The settings of a mount, as the server declares them.
async fn settings(client: Client<'_>, class: &Class) -> Result<Vec<Field>, Failure> {
    let mut routes = Mount::of(client, "sys").await?.routes.into_iter();
    let route = routes.find(|route| route.pattern == "mounts/{path*}");
    let mut fields = route.ok_or_else(Failure::no_page)?.fields;
    fields.retain(|field| {
        let name = field.name.as_str();
        name != "path" && !REPLACED.contains(&name) && (class.is_auth() || name != "token_type")
    });
    for field in &mut fields {
        field.common = COMMON.contains(&field.name.as_str());
    }
    fields.sort_by_key(|field| field.name != "description");
    if class.is_auth() {
        fields.extend(LOCKOUT.map(|(name, kind, help)| Field {
            name: name.to_owned(),
            kind,
            help: help.to_owned(),
            ..Field::default()
        }));
    }
    Ok(fields)
}

/// Moves the lockout settings to where a write takes them.
fn written(mut body: Map<String, Json>) -> Map<String, Json> {
    let mut lockout = Map::new();
    for (name, _, _) in LOCKOUT {
        if let Some(value) = body.shift_remove(name) {
            lockout.insert(name.trim_start_matches("user_").to_owned(), value);
        }
    }
    if !lockout.is_empty() {
        body.insert("user_lockout_config".to_owned(), lockout.into());
    }
    body
}

/// The path for a new mount, or for one that moves.
pub(super) fn new_path<'a>(browser: &'a Browser<'_>, field: &str) -> Result<&'a str, Failure> {
    let name = typed_name(browser, field)?;
    // The API would take it for the settings of the mount above.
    if name.ends_with("/tune") {
        return Err(Failure::field(field, "cannot end in /tune"));
    }
    Ok(name)
}

/// Offers the types, then the form for the chosen one.
async fn new(browser: &Browser<'_>, client: Client<'_>, class: &Class) -> Result<Reply, Failure> {
    let kinds = client.read("sys/internal/ui/types").await?;
    let new = format!("{}?new", class.page);
    let kind = browser.query.get("type");
    let Some(summary) = kinds[class.key][kind].as_str() else {
        let rows = members_of(&kinds[class.key]).map(|(kind, summary)| {
            Row::new(kind, &url(&new, &[("type", kind.as_str())])).note(&plain(summary))
        });
        let page = Page::new("Choose a type").under(class.title, class.page);
        return page.with(&List::new("", "").rows(rows)).show(browser);
    };
    let (declared, nothing) = (settings(client, class).await?, Json::Null);
    let fields = Fields::new(&declared, &nothing);
    let mut failure = None;
    if browser.action() == "enable" && !browser.form.has("also") {
        match correctable(enable(browser, client, class, &fields).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let usual = kind.split("-v").next().unwrap_or(kind);
    let path = format!("{}/{}", class.table, new_path(browser, "path").unwrap_or(usual));
    let mut draft = written(fields.draft(browser, "enable"));
    draft.insert("type".to_owned(), kind.into());
    let help = "Policies and clients name it by this path.";
    let editor = Editor::new(browser, "enable", "Enable")
        .input(Input::text("path", "path").value(usual).help(help).required());
    let editor = fields.add_to(editor, false).previewed(&fields.command(
        client.namespace,
        "write",
        &path,
        &draft,
    ));
    Page::new(&format!("Enable {kind}"))
        .under(class.title, class.page)
        .intro(summary)
        .with(&editor.failed(failure.as_ref()))
        .show(browser)
}

async fn enable(
    browser: &Browser<'_>,
    client: Client<'_>,
    class: &Class,
    fields: &Fields<'_>,
) -> Result<Reply, Failure> {
    let name = new_path(browser, "path")?;
    let mut body = written(fields.body(&browser.form)?);
    body.insert("type".to_owned(), browser.query.get("type").into());
    let path = format!("{}/{name}", class.table);
    match client.write(&path, body.into()).await {
        Ok(_) => done(&class.url(name), "made"),
        Err(failure) if failure.text().starts_with("path is already in use") => {
            Err(Failure::field("path", &failure.text()))
        }
        Err(failure) => Err(failure),
    }
}

/// The page of one mount.
struct One<'a> {
    browser: &'a Browser<'a>,
    client: Client<'a>,
    class: &'a Class,
    name: &'a str,
    /// Its entry in the table; null if the user may not see it.
    entry: &'a Json,
}

impl One<'_> {
    /// Where it is disabled.
    fn path(&self) -> String {
        format!("{}/{}", self.class.table, self.name)
    }

    async fn answer(&self) -> Result<Reply, Failure> {
        let (class, name, own) = (self.class, self.name, self.path());
        // Auth methods are tuned at either path, and policies often allow only one.
        let paths = [
            format!("{own}/tune"),
            format!("sys/mounts/{}{name}/tune", class.prefix),
            "sys/remount".to_owned(),
            own.clone(),
        ];
        let rights = Rights::ask(self.client, &paths).await;
        let tune = &paths[usize::from(!class.may(&rights, &paths[0], "update"))];
        let current = match self.client.read(tune).await {
            Err(failure) if failure.is_denied() => Json::Null,
            current => current?,
        };
        let declared = settings(self.client, class).await?;
        // Tuning changes only what is sent, and a read shows the system's TTLs in place of none.
        let fields = Fields { echoes: false, ..Fields::new(&declared, &current) };
        let failure = match correctable(self.change(tune, &fields).await)? {
            Ok(Some(reply)) => return Ok(reply),
            Ok(None) => None,
            Err(failure) => Some(failure),
        };
        let failure = failure.as_ref();
        let draft = written(fields.draft(self.browser, "tune"));
        let editor = Editor::new(self.browser, "tune", "Save").title("Settings");
        let editor = fields.add_to(editor, false).previewed(&fields.command(
            self.client.namespace,
            "write",
            tune,
            &draft,
        ));
        let kind = plain(&self.entry["type"]);
        let is_own = !BUILT_IN.contains(&kind.as_str());
        let tunes = class.may(&rights, tune, "update");
        let is_old =
            matches!(kind.as_str(), "kv" | "generic") && self.entry["options"]["version"] != "2";
        let moves = rights.may("sys/remount", "update") && rights.may("sys/remount", "sudo");
        let way_back = deleted_mounts::way_back(self.client, class).await;
        Page::new(name)
            .under(class.title, class.page)
            .button_if(true, "Open", &class.contents(name))
            .with(&self.facts(&current))
            .with_if(tunes, &editor.failed(failure))
            .with_if(tunes && is_old, &self.upgrading().failed(failure))
            .with_if(is_own && moves, &self.moving().failed(failure))
            .with_if(
                is_own && class.may(&rights, &own, "delete"),
                &self.disabling(&way_back).failed(failure),
            )
            .show(self.browser)
    }

    fn facts(&self, current: &Json) -> Facts {
        let ttl = |name: &str| current[name].as_u64().map(span).unwrap_or_default();
        Facts::new("")
            .text("Type", &kind_of(self.entry))
            .text("Description", &plain(&self.entry["description"]))
            .text("Default TTL", &ttl("default_lease_ttl"))
            .text("Maximum TTL", &ttl("max_lease_ttl"))
            .copy("Accessor", &plain(&self.entry["accessor"]))
    }

    /// Does what the form says, if one was sent.
    async fn change(&self, tune: &str, fields: &Fields<'_>) -> Result<Option<Reply>, Failure> {
        let (browser, client, class, name) = (self.browser, self.client, self.class, self.name);
        let (next, code) = match browser.action() {
            "tune" if !browser.form.has("also") => {
                let body = written(fields.body(&browser.form)?);
                if body.is_empty() {
                    return done(&class.url(name), "same").map(Some);
                }
                client.write(tune, body.into()).await?;
                (class.url(name), "stored")
            }
            "upgrade" => {
                confirmed(browser, name)?;
                let body = json!({ "options": { "version": "2" } });
                client.write(tune, body).await?;
                (class.url(name), "stored")
            }
            "move" => {
                let to = new_path(browser, "to")?;
                confirmed(browser, name)?;
                let prefix = class.prefix;
                let body =
                    json!({ "from": format!("{prefix}{name}"), "to": format!("{prefix}{to}") });
                client.write("sys/remount", body).await?;
                (class.url(to), "moved")
            }
            "disable" => {
                confirmed(browser, name)?;
                let body = client.send(Ask::new("DELETE", &self.path())).await?;
                return finish_as(browser, &body, class.page, ("gone", "Disabled")).map(Some);
            }
            _ => return Ok(None),
        };
        done(&next, code).map(Some)
    }

    fn upgrading(&self) -> Editor<'_> {
        let command = Command::new(self.client.namespace, "secrets tune --version=2");
        Editor::new(self.browser, "upgrade", "Upgrade")
            .title("Upgrade to version 2")
            .intro("Version 2 keeps the history of each secret. Policies and clients must then use the paths data/ and metadata/. This cannot be undone.")
            .closed()
            .confirm(self.name)
            .command(&command.path(self.name))
    }

    fn moving(&self) -> Editor<'_> {
        let prefix = self.class.prefix;
        let to = new_path(self.browser, "to").unwrap_or("NEW_PATH");
        let command = Command::new(self.client.namespace, self.class.moves)
            .path(&format!("{prefix}{}", self.name))
            .path(&format!("{prefix}{to}"));
        Editor::new(self.browser, "move", "Move")
            .title("Move")
            .intro("Its data moves with it. Clients that use the old path fail, and policies for the old path do not apply to the new one.")
            .closed()
            .input(Input::text("to", "New path").required())
            .confirm(self.name)
            .command(&command)
    }

    fn disabling(&self, way_back: &str) -> Editor<'_> {
        Editor::new(self.browser, "disable", "Disable")
            .title("Disable")
            .intro(&format!("{} {way_back}", self.class.loss))
            .closed()
            .confirm(self.name)
            .command(&Command::new(self.client.namespace, self.class.disables).path(self.name))
    }
}

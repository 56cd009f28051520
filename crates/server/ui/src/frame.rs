//! What all pages have in common: head, navigation, messages, icons.

use crate::api::Failure;
use crate::assets;
use crate::browser::Browser;
use crate::reply::{Reply, html};
use crate::session::Session;
use askama::Template;
use askama::filters::HtmlSafe;
use http::StatusCode;
use std::fmt::{Display, Formatter, Result as Written};

/// The item of the navigation that a page belongs to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tab {
    Overview,
    Secrets,
    Share,
    Expiring,
    Access,
    Cluster,
    Holders,
    Audit,
    Admin,
    /// None, and no navigation either: the visitor signs in, or opens a one-time link.
    Alone,
    None,
}

struct Item {
    tab: Tab,
    label: &'static str,
    url: &'static str,
    icon: &'static str,
}

const fn item(tab: Tab, label: &'static str, url: &'static str, icon: &'static str) -> Item {
    Item { tab, label, url, icon }
}

/// The last one is shown only to those who can use it.
static ITEMS: [Item; 9] = [
    item(Tab::Overview, "Overview", "/ui/", "home"),
    item(Tab::Secrets, "Secrets", "/ui/secrets/", "key"),
    item(Tab::Share, "Share", "/ui/share", "link"),
    item(Tab::Expiring, "Expiring", "/ui/expiring", "clock"),
    item(Tab::Access, "Access", "/ui/access", "shield"),
    item(Tab::Admin, "Admin", "/ui/admin/", "sliders"),
    item(Tab::Cluster, "Cluster", "/ui/cluster", "nodes"),
    item(Tab::Holders, "Holders", "/ui/key-holders", "people"),
    item(Tab::Audit, "Audit", "/ui/audit", "log"),
];

/// What a page says about the change that led to it, by the parameter `done`.
static NOTICES: &[(&str, &str)] = &[
    ("made", "Created."),
    ("stored", "Saved."),
    ("gone", "Deleted."),
    ("ok", "Done."),
    ("same", "Nothing was changed."),
    ("moved", "Moved."),
    ("remounted", "Undeleted. Its earlier leases and tokens stay revoked."),
    ("copied", "Copied."),
    ("rotated", "Rotated."),
    ("approved", "Approved."),
    ("rejected", "Rejected."),
    ("started", "Started. It continues in the background."),
    ("created", "The secret is stored."),
    ("saved", "Saved as a new version. The former one is kept below."),
    (
        "merged",
        "Saved. Somebody else has changed other keys meanwhile, and their changes are kept.",
    ),
    ("unchanged", "Nothing was changed, so there is no new version."),
    ("deleted", "Deleted. You can bring it back from the list of versions."),
    ("undeleted", "The version is back."),
    ("destroyed", "The values of this version are gone for good."),
    ("restored", "The older version is the current one again, as a new version."),
    ("removed", "The secret and all its versions are gone."),
    ("engine", "The store is ready. Add the first secret."),
    ("revoked", "Revoked. The credentials no longer work."),
    ("renewed", "Renewed."),
    ("share", "Your share was accepted."),
    (
        "repeated",
        "This share had been given before and counts once. Another holder must give the next one.",
    ),
    ("key-saved", "Saved as a new version."),
    ("withdrawn", "The request is withdrawn."),
    ("role-ended", "The token of the role is revoked."),
    ("cancelled", "Cancelled. Nothing has changed."),
    ("signed-out", "You are signed out."),
    ("session-over", "Your session has ended. Sign in again to continue."),
];

#[derive(Template)]
#[template(path = "layout.html")]
struct Layout<'a> {
    title: &'a str,
    version: &'a str,
    session: Option<&'a Session>,
    items: &'a [Item],
    tab: Tab,
    form_token: &'a str,
    search: &'a str,
    notice: &'a str,
    /// Without scripts, the page loads itself again after so many seconds.
    refresh_s: u32,
    content: &'a str,
}

impl Browser<'_> {
    /// A page with the status 200.
    pub(crate) fn page(
        &self,
        title: &str,
        tab: Tab,
        content: &impl Template,
    ) -> Result<Reply, Failure> {
        Ok(self.page_with(StatusCode::OK, title, tab, content))
    }

    pub(crate) fn page_with(
        &self,
        status: StatusCode,
        title: &str,
        tab: Tab,
        content: &impl Template,
    ) -> Reply {
        let done = self.query.get("done");
        let notice = NOTICES.iter().find(|(code, _)| *code == done);
        let live = matches!(tab, Tab::Cluster) && !self.is_post;
        let session = self.session.as_ref().filter(|_| tab != Tab::Alone);
        let sees_all = session.is_some_and(|session| session.sees_audit);
        let layout = Layout {
            title,
            version: &assets::VERSION,
            session,
            items: &ITEMS[..ITEMS.len() - usize::from(!sees_all)],
            tab,
            form_token: &self.form_token(),
            search: self.query.get("q"),
            notice: notice.map_or("", |(_, text)| text),
            refresh_s: if live { 10 } else { 0 },
            content: &content.render().unwrap_or_default(),
        };
        html(status, layout.render().unwrap_or_default())
    }
}

#[derive(Template)]
#[template(path = "forward.html")]
struct Forward<'a> {
    url: &'a str,
    to: &'a str,
}

/// Sends the browser on as if the user had followed a link on our page. Redirects keep the origin of the first request.
pub(crate) fn forward(url: &str, to: &str) -> Reply {
    html(StatusCode::OK, Forward { url, to }.render().unwrap_or_default())
}

#[derive(Template)]
#[template(path = "message.html")]
struct Message<'a> {
    text: &'a str,
    back: &'a str,
}

/// A page with only a text. It needs neither a session nor the API.
pub(crate) fn plain(status: StatusCode, text: &str, back: &str) -> Reply {
    let message = Message { text, back };
    let layout = Layout {
        title: "Holdfast",
        version: &assets::VERSION,
        session: None,
        items: &[],
        tab: Tab::None,
        form_token: "",
        search: "",
        notice: "",
        refresh_s: 0,
        content: &message.render().unwrap_or_default(),
    };
    html(status, layout.render().unwrap_or_default())
}

/// An icon, drawn with lines in the colour of the text.
pub(crate) struct Icon(&'static str);

/// Contains only constant text.
impl HtmlSafe for Icon {}

impl Display for Icon {
    fn fmt(&self, f: &mut Formatter<'_>) -> Written {
        write!(
            f,
            "<svg class=\"icon\" viewBox=\"0 0 24 24\" aria-hidden=\"true\"><path d=\"{}\"/></svg>",
            self.0
        )
    }
}

pub(crate) fn icon(name: &str) -> Icon {
    Icon(match name {
        "home" => "M4 11 12 4l8 7v9H4zM10 20v-6h4v6",
        "key" => "M14.5 4.5a5 5 0 1 0 0 10 5 5 0 0 0 0-10zM11 13l-7 7M7 17l2.2 2.2",
        "link" => {
            "M10 14l4-4M8.5 11.5 6 14a3.5 3.5 0 0 0 5 5l2.5-2.5M15.5 12.5 18 10a3.5 3.5 0 0 0-5-5l-2.5 2.5"
        }
        "clock" => "M12 4a8 8 0 1 0 0 16 8 8 0 0 0 0-16zM12 8v4.5l3 1.8",
        "shield" => "M12 3.5 19 6v5.5c0 4.3-2.9 7.4-7 9-4.1-1.6-7-4.7-7-9V6zM9 12l2.2 2.2 4-4.2",
        "nodes" => {
            "M12 4.2a2.3 2.3 0 1 0 0 4.6 2.3 2.3 0 0 0 0-4.6zM6 15.2a2.3 2.3 0 1 0 0 4.6 2.3 2.3 0 0 0 0-4.6zM18 15.2a2.3 2.3 0 1 0 0 4.6 2.3 2.3 0 0 0 0-4.6zM10.9 8.6l-3.7 6.7M13.1 8.6l3.7 6.7M8.4 17.5h7.2"
        }
        "people" => {
            "M9 5a3 3 0 1 0 0 6 3 3 0 0 0 0-6zM3.5 19c.4-3.2 2.5-5 5.5-5s5.1 1.8 5.5 5M15.5 5.4a3 3 0 0 1 0 5.2M17 14.3c2 .6 3.2 2.2 3.5 4.7"
        }
        "log" => "M6 3.5h12v17H6zM9 8h6M9 12h6M9 16h3.5",
        "sliders" => "M4 7h16M4 12h16M4 17h16M9 5v4M15 10v4M8 15v4",
        "folder" => "M4 6.5h5.5l2 2.5H20v10H4z",
        "lock" => "M6 11h12v8.5H6zM8.5 11V8a3.5 3.5 0 0 1 7 0v3",
        "search" => "M10.5 5a5.5 5.5 0 1 0 0 11 5.5 5.5 0 0 0 0-11zM15 15l4.5 4.5",
        "copy" => "M9 9h10v10H9zM15 9V5H5v10h4",
        "eye" => {
            "M3 12s3.3-6 9-6 9 6 9 6-3.3 6-9 6-9-6-9-6zM12 9.5a2.5 2.5 0 1 0 0 5 2.5 2.5 0 0 0 0-5z"
        }
        "plus" => "M12 5v14M5 12h14",
        "pencil" => "M5 19l1-4L16.5 4.5l3 3L9 18z",
        "trash" => "M5 7h14M9.5 7V4.5h5V7M7 7l.8 12.5h8.4L17 7",
        "exit" => "M14 5h5v14h-5M4 12h10M10.5 8.5 14 12l-3.5 3.5",
        "box" => "M12 3.5 20 8v8l-8 4.5L4 16V8zM4 8l8 4.5L20 8M12 12.5v8",
        "alert" => "M12 4l9 15.5H3zM12 10v4.5M12 17v.2",
        "check" => "M5 12.5l4.5 4.5L19 7.5",
        "restore" => "M5 12a7 7 0 1 1 2.2 5.1M5 18v-4.5h4.5",
        "compare" => "M8 5v14M16 5v14M4.5 8.5 8 5l3.5 3.5M12.5 15.5 16 19l3.5-3.5",
        "close" => "M6 6l12 12M18 6 6 18",
        "next" => "M9.5 6l6 6-6 6",
        _ => "M12 12h.1",
    })
}

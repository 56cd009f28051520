//! `holdfast inventory`: whose secrets these are, and which are old or unused.
//!
//! Owner, class and maximum age are custom metadata of a secret: `owner`, `class` and `max_age`.

use super::kv::Location;
use crate::failure::Failure;
use crate::output::print_stderr;
use crate::response::{data_of, elements};
use crate::session::Session;
use clap::Args;
use holdfast_client::Request;
use holdfast_types::parse_duration;
use serde_json::{Value as Json, json};
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Secrets per request. The server's limit is 1,024.
const PAGE: usize = 1_000;

/// List secrets with their owner, age and last read, overdue ones first.
///
/// Covers KV version 2 only. Set a secret's `owner`, `class` and `max_age` as custom metadata.
/// Reads appear with a delay of up to five minutes.
#[derive(Args)]
pub(crate) struct Inventory {
    /// Only secrets below this path. Defaults to all KV engines that you can list.
    path: Option<String>,
    /// Only secrets with this owner.
    #[arg(long, value_name = "NAME")]
    owner: Option<String>,
    /// Only secrets that have exceeded their `max_age`.
    #[arg(long)]
    overdue: bool,
    /// Include all namespaces below this one.
    #[arg(long, conflicts_with = "path")]
    child_namespaces: bool,
    /// Only secrets that have not been read for this long, such as 90d.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    unread: Option<Duration>,
}

/// A secret in the inventory.
struct Item {
    path: String,
    owner: String,
    class: String,
    /// When its value was written.
    changed: Option<OffsetDateTime>,
    /// When its value reaches its maximum age.
    change_by: Option<OffsetDateTime>,
    read: Option<OffsetDateTime>,
}

impl Inventory {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let now = OffsetDateTime::now_utc();
        let mut items = Vec::new();
        for location in self.locations(session).await? {
            read(session, &location, &mut items).await?;
        }
        items.retain(|item| self.wants(item, now));
        items.sort_by_key(|item| (item.change_by.is_none(), item.change_by));
        let out = session.out;
        if out.is_json() {
            let items: Vec<Json> = items.iter().map(|item| item.json(now)).collect();
            return out.json(&json!({ "secrets": items }));
        }
        if items.is_empty() {
            return out.line("No matching secrets. Only mounts of KV version 2 are examined.");
        }
        let headings = ["Path", "Owner", "Class", "Changed", "Change by", "Last read"];
        let rows: Vec<_> = items.iter().map(|item| item.row(now)).collect();
        out.table(&headings, &rows)?;
        out.line("\nReads of the last five minutes may be missing.")
    }

    /// Where to look.
    async fn locations(&self, session: &Session) -> Result<Vec<Location>, Failure> {
        if let Some(path) = &self.path {
            let location = Location::find(session, path).await?;
            location.require_versions()?;
            return Ok(vec![location]);
        }
        let mut found = Vec::new();
        for prefix in super::namespace::prefixes(session, self.child_namespaces).await? {
            let answer =
                session.call(Request::get(&format!("{prefix}sys/internal/ui/mounts"))).await?;
            let mounts = answer.data().and_then(|data| data["secret"].as_object());
            let is_versioned =
                |mount: &Json| mount["type"] == "kv" && mount["options"]["version"] == "2";
            let mounts = mounts.into_iter().flatten().filter(|(_, mount)| is_versioned(mount));
            found.extend(mounts.map(|(path, _)| Location::versioned(&format!("{prefix}{path}"))));
        }
        Ok(found)
    }

    fn wants(&self, item: &Item, now: OffsetDateTime) -> bool {
        let is_owner = self.owner.as_ref().is_none_or(|owner| *owner == item.owner);
        // A secret that nobody has read yet is unused since it was written.
        let used = item.read.max(item.changed);
        let is_unread = |time| used.is_none_or(|used| now - used >= time);
        is_owner && (!self.overdue || item.is_overdue(now)) && self.unread.is_none_or(is_unread)
    }
}

/// Reads all pages of one engine.
async fn read(
    session: &Session,
    location: &Location,
    items: &mut Vec<Item>,
) -> Result<(), Failure> {
    let mut after = String::new();
    loop {
        let request = Request::scan(&location.route("detailed-metadata"))
            .query("limit", PAGE.to_string())
            .query("after", after.as_str());
        let response = match session.client.call(request).await {
            Ok(response) => response,
            // Nothing is stored there.
            Err(error) if error.status() == Some(404) => return Ok(()),
            Err(error) if error.status() == Some(403) => {
                let path = location.shown();
                print_stderr(&format!("warning: left out {path}: the token needs \"scan\" on it"));
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };
        let data = data_of(&response);
        let keys = elements(&data["keys"]);
        for key in keys.iter().filter_map(Json::as_str) {
            let path = location.below(key);
            let max_age = data["key_info"][key]["custom_metadata"]["max_age"].as_str();
            if max_age.is_some_and(|text| parse_duration(text).is_err()) {
                print_stderr(&format!(
                    "warning: the max_age of {path} is not a duration such as 90d"
                ));
            }
            items.push(Item::new(path, &data["key_info"][key]));
        }
        match keys.last().and_then(Json::as_str) {
            Some(last) if keys.len() == PAGE => last.clone_into(&mut after),
            _ => return Ok(()),
        }
    }
}

impl Item {
    fn new(path: String, metadata: &Json) -> Self {
        let time = |time: &Json| OffsetDateTime::parse(time.as_str()?, &Rfc3339).ok();
        let custom = |name: &str| metadata["custom_metadata"][name].as_str();
        let current = metadata["current_version"].to_string();
        Self {
            path,
            owner: custom("owner").unwrap_or_default().to_owned(),
            class: custom("class").unwrap_or_default().to_owned(),
            changed: time(&metadata["versions"][current]["created_time"]),
            change_by: time(&metadata["change_by"]),
            read: time(&metadata["last_read_time"]),
        }
    }

    fn is_overdue(&self, now: OffsetDateTime) -> bool {
        self.change_by.is_some_and(|time| time <= now)
    }

    fn row(&self, now: OffsetDateTime) -> Vec<String> {
        let ago = |time: Option<OffsetDateTime>| match time {
            None => "never".to_owned(),
            Some(time) => match (now - time).whole_days() {
                i64::MIN..=0 => "today".to_owned(),
                days => format!("{days} d ago"),
            },
        };
        let change_by = self.change_by.map_or_else(String::new, |time| {
            let late = if self.is_overdue(now) { ", overdue" } else { "" };
            format!("{}{late}", time.date())
        });
        vec![
            self.path.clone(),
            self.owner.clone(),
            self.class.clone(),
            ago(self.changed),
            change_by,
            ago(self.read),
        ]
    }

    fn json(&self, now: OffsetDateTime) -> Json {
        let time = |time: Option<OffsetDateTime>| time.and_then(|time| time.format(&Rfc3339).ok());
        json!({
            "path": self.path,
            "owner": self.owner,
            "class": self.class,
            "changed": time(self.changed),
            "change_by": time(self.change_by),
            "overdue": self.is_overdue(now),
            "last_read": time(self.read),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "2026-01-01T00:00:00Z";
    const NEW: &str = "2026-06-29T00:00:00Z";

    fn time(text: &str) -> OffsetDateTime {
        OffsetDateTime::parse(text, &Rfc3339).unwrap()
    }

    fn item(changed: &str, read: Option<&str>, change_by: Option<&str>) -> Item {
        let metadata = json!({
            "current_version": 2,
            "custom_metadata": { "owner": "web" },
            "last_read_time": read,
            "change_by": change_by,
            "versions": { "2": { "created_time": changed } },
        });
        Item::new("secret/a".to_owned(), &metadata)
    }

    #[test]
    fn overdue_secret_is_marked() {
        let now = time("2026-06-30T00:00:00Z");
        let late = "2026-06-29, overdue";
        let row = ["secret/a", "web", "", "180 d ago", late, "never"];
        assert_eq!(item(OLD, None, Some(NEW)).row(now), row);
        let later = item(OLD, None, Some("2026-07-01T00:00:00Z"));
        assert!(!later.is_overdue(now) && !item(OLD, None, None).is_overdue(now));
    }

    #[test]
    fn unread_secrets_are_selected() {
        let only = Inventory {
            child_namespaces: false,
            path: None,
            owner: None,
            overdue: false,
            unread: Some(Duration::from_secs(90 * 24 * 60 * 60)),
        };
        let wants = |item: Item| only.wants(&item, time("2026-06-30T00:00:00Z"));
        assert!(wants(item(OLD, None, None)));
        assert!(wants(item(OLD, Some(OLD), None)));
        assert!(!wants(item(OLD, Some(NEW), None)));
        assert!(!wants(item(NEW, None, None)));
    }
}

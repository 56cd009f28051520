//! Snapshots: the state of the schedules, downloads, and what is left to do after a restore.

mod restore;

use super::calls::{check_new, time};
use super::fields::{self, Field, component, field};
use super::state::{AT_ONCE, may_sudo, require_root_namespace, seal_status, with_failure};
use crate::api::{Ask, Client, Failure};
use crate::browser::{Browser, now_s};
use crate::kit::{Action, Command, Editor, Input, List, Listing, Page, Rights, Row};
use crate::kit::{confirmed, correctable, done, generated};
use crate::reply::Reply;
use crate::text::{plain, span};
use futures::future::join_all;
use holdfast_wire::ScheduleRetention;
use serde::Deserialize as _;
use serde_json::{Value as Json, json};

const HOME: &str = "/ui/admin/snapshots";
const SNAPSHOT: &str = "sys/storage/raft/snapshot";
const CONFIG: &str = "sys/storage/raft/snapshot-auto/config";
const STATUS: &str = "sys/storage/raft/snapshot-auto/status";
const RUN: &str = "sys/storage/raft/snapshot-auto/run";
const RESUME: &str = "sys/outbound/resume";
const SHORTENS: &str = "deletes the older backups at once";
/// Rights on any new schedule are taken from those on this one.
const EXAMPLE: &str = "sys/storage/raft/snapshot-auto/config/NAME";

static SCHEDULE: &[Field] = &[
    field("interval", "Interval")
        .value("1h")
        .help("Without continuous backup, the data of this time is lost with the whole cluster.")
        .required(),
    field("retain", "Snapshots to keep").value("48").required(),
    field("continuous", "Continuous backup: archive every change within seconds").check(),
    field("storage_type", "Storage").value("aws-s3").choice(&[
        ("aws-s3", "An S3 bucket"),
        ("azure-blob", "A container of Azure Blob Storage"),
        ("google-gcs", "A bucket of Google Cloud Storage"),
        ("local", "The leader's own disk, which is lost with it"),
    ]),
    field("aws_s3_bucket", "S3 bucket"),
    field("aws_s3_region", "Region of the bucket").help("The default is us-east-1."),
    field("aws_access_key_id", "Access key ID")
        .help("Without a key, the leader's AWS identity is used."),
    field("aws_secret_access_key", "Secret access key").secret(),
    field("azure_account_name", "Azure storage account").folded(),
    field("azure_container_name", "Azure container").folded(),
    field("azure_account_key", "Key of the storage account")
        .help("Without a key, the leader's Azure identity is used.")
        .secret()
        .folded(),
    field("google_gcs_bucket", "Google Cloud bucket").folded(),
    field("google_service_account_key", "JSON key of the service account")
        .help("Without a key, the leader's Google identity is used.")
        .secret()
        .folded(),
    field("path_prefix", "Folder").folded(),
    field("aws_s3_endpoint", "Endpoint of S3-compatible storage").folded(),
];

pub(super) async fn answer(
    browser: &Browser<'_>,
    client: Client<'_>,
    rest: &str,
) -> Result<Reply, Failure> {
    require_root_namespace(client)?;
    match rest {
        "" => {}
        "restore" => return Box::pin(restore::answer(browser, client)).await,
        _ => return Err(Failure::no_page()),
    }
    let mut failure = None;
    if browser.is_post {
        match correctable(act(browser, client).await)? {
            Ok(reply) => return Ok(reply),
            Err(failed) => failure = Some(failed),
        }
    }
    let failure = failure.as_ref();
    let seal = seal_status(client).await?;
    let schedules = schedules(browser, client).await?;
    let rights = Rights::ask(client, &[SNAPSHOT, EXAMPLE, RESUME, restore::LOAD]).await;
    let download = Editor::new(browser, "download", "Download a snapshot")
        .title("Save a snapshot now")
        .intro(
            "It is encrypted. To restore it in full, you need the key shares that are valid now.",
        )
        .command(&Command::new("", "operator snapshot save state.snapshot"));
    let schedule = Editor::new(browser, "schedule", "Create the schedule")
        .title("New schedule")
        .intro("The leader saves the first snapshot at once, and reads each one back before it deletes older ones.")
        .closed()
        .input(Input::text("name", "Name").placeholder("hourly").required());
    let schedule = fields::add(schedule, client, EXAMPLE, SCHEDULE).failed(failure);
    let resume = Editor::new(browser, "resume-outbound", "Resume outbound work")
        .title("Outbound work is paused after a restore")
        .intro(
            "Nothing is rotated, revoked, synced or backed up. Resume only when the cluster that saved the snapshot is out of \
             service, and never in a rehearsal: this cluster then changes the credentials that the other one uses.",
        )
        .confirm(&plain(&seal["cluster_name"]))
        .command(&Command::new("", "operator resume"))
        .failed(failure);
    let may = |path: &str| may_sudo(&rights, path, "update");
    let page = Page::new("Snapshots").button_if(
        may(SNAPSHOT) || may(restore::LOAD),
        "Restore",
        restore::HOME,
    );
    with_failure(page, browser, failure, &["schedule", "retention", "resume-outbound"])
        .with_if(seal["outbound_paused"] == true && may(RESUME), &resume)
        .with(&schedules)
        .with_if(may(EXAMPLE), &schedule)
        .with_if(may(EXAMPLE), &retention_editor(browser, failure))
        .with_if(may_sudo(&rights, SNAPSHOT, "read"), &download)
        .show(browser)
}

fn retention_editor<'a>(browser: &'a Browser<'a>, failure: Option<&Failure>) -> Editor<'a> {
    let retention = Editor::new(browser, "retention", "Change the retention")
        .title("Retention of a schedule")
        .intro("A schedule keeps this many intervals. If the change deletes history, you are told how much, and asked first.")
        .closed()
        .input(Input::text("name", "Name").required())
        .input(Input::text("retain", "Snapshots to keep").required())
        .input(Input::text("hours", "Hours between snapshots").placeholder("as before"));
    let is_asked = browser.action() == "retention"
        && (browser.form.has("confirm") || failure.is_some_and(|it| it.text().contains(SHORTENS)));
    let retention = match is_asked {
        true => retention.confirm(browser.form.trimmed("name")),
        false => retention,
    };
    retention.failed(failure)
}

async fn act(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    match browser.action() {
        "download" => {
            let file = format!("holdfast-{}.snap", now_s());
            client.download(Ask::new("GET", SNAPSHOT), &file).await
        }
        "schedule" => {
            let path = format!("{CONFIG}/{}", component(browser, "name")?);
            check_new(client, &path, "name").await?;
            client.write(&path, fields::body(browser, SCHEDULE)).await?;
            done(HOME, "made")
        }
        "retention" => change_retention(browser, client).await,
        "run" => {
            let path = format!("{RUN}/{}", component(browser, "name")?);
            client.write(&path, json!({})).await?;
            done(HOME, "started")
        }
        "resume" => {
            // Any write resumes a schedule. This one fails for a schedule that was deleted, because it has no interval.
            let path = format!("{CONFIG}/{}", component(browser, "name")?);
            client.write(&path, json!({})).await?;
            done(HOME, "started")
        }
        "resume-outbound" => {
            let seal = seal_status(client).await?;
            confirmed(browser, &plain(&seal["cluster_name"]))?;
            client.write(RESUME, json!({})).await?;
            done(HOME, "ok")
        }
        _ => Err(Failure::no_page()),
    }
}

/// A change that deletes history is refused with its effect, until the form has confirmed it.
async fn change_retention(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let name = component(browser, "name")?;
    let path = format!("{CONFIG}/{name}");
    let old = ScheduleRetention::deserialize(&client.read(&path).await?)
        .map_err(|_| Failure::field("name", "is not the name of a schedule"))?;
    let interval = match browser.form.trimmed("hours") {
        "" => Ok(old.interval),
        hours => hours.parse::<u32>().map(|hours| u64::from(hours) * 3600),
    };
    let retain = browser.form.trimmed("retain").parse();
    let new = ScheduleRetention {
        interval: interval.map_err(|_| Failure::field("hours", "must be a whole number"))?,
        retain: retain.map_err(|_| Failure::field("retain", "must be a number"))?,
        ..old
    };
    let shortening = old.shortening(new);
    if let Some(shortening) = &shortening {
        confirmed(browser, name).map_err(|_| {
            Failure::invalid(&format!(
                "This {shortening}, and {SHORTENS}. Nothing was changed yet."
            ))
        })?;
    }
    let body =
        json!({ "interval": new.interval, "retain": new.retain, "prune": shortening.is_some() });
    client.write(&path, body).await?;
    done(HOME, "ok")
}

async fn schedules(browser: &Browser<'_>, client: Client<'_>) -> Result<List, Failure> {
    let listing = Listing::fetch(browser, CONFIG).await?;
    let mut rows = Vec::new();
    for names in listing.names.chunks(AT_ONCE) {
        rows.extend(join_all(names.iter().map(|name| row(browser, client, name))).await);
    }
    let empty =
        "No snapshots are scheduled, so a lost cluster or a wrong deletion cannot be undone.";
    Ok(listing.list("Schedules", empty).rows(rows))
}

async fn row(browser: &Browser<'_>, client: Client<'_>, name: &str) -> Row {
    let [config, status, run] = [CONFIG, STATUS, RUN].map(|route| format!("{route}/{name}"));
    let row = Row::new(name, &generated(&config));
    let (settings, status) = match (client.read(&config).await, client.read(&status).await) {
        (Ok(settings), Ok(status)) => (settings, status),
        (Err(failure), _) | (_, Err(failure)) => {
            return row.tag("warn", "state unknown").note(&failure.text());
        }
    };
    let rights = Rights::ask(client, &[&config, &run]).await;
    let (tone, state) = state(&settings, &status);
    let every = span(settings["interval"].as_u64().unwrap_or_default());
    let mut notes = vec![format!("every {every}, keeps {}", settings["retain"])];
    notes.extend((settings["continuous"] == true).then(|| "continuous".to_owned()));
    for field in [
        "archive_error",
        "archive_damage",
        "last_snapshot_url",
        "last_snapshot_error",
        "last_retention_warning",
    ] {
        notes.extend(Some(plain(&status[field])).filter(|text| !text.is_empty()));
    }
    let (path, action) = match state {
        "paused" => (&config, Action::new(browser, "resume", "Resume")),
        _ => (&run, Action::new(browser, "run", "Save now")),
    };
    row.note(&notes.join(" · "))
        .tag(tone, state)
        .when("saved", time(&status["last_snapshot_time"]))
        .when("next", time(&status["next_snapshot_start"]))
        .action_if(may_sudo(&rights, path, "update"), &action.hidden("name", name))
}

/// A tone and a word. A schedule is overdue by the rule of `holdfast operator check`.
fn state(settings: &Json, status: &Json) -> (&'static str, &'static str) {
    let error = status["last_snapshot_error"].as_str().unwrap_or_default();
    let interval_s = settings["interval"].as_i64().unwrap_or_default();
    let overdue_s = interval_s.saturating_mul(2).saturating_add(60 * 60);
    match time(&status["last_snapshot_time"]) {
        _ if error.starts_with("paused") => ("bad", "paused"),
        _ if !error.is_empty() || !plain(&status["archive_error"]).is_empty() => ("bad", "failing"),
        _ if !plain(&status["archive_damage"]).is_empty() => ("bad", "damaged"),
        None => ("warn", "no snapshot yet"),
        Some(last) if -last.seconds_left() > overdue_s => ("bad", "overdue"),
        Some(_) => ("good", "saved"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_snapshot_does_not_count_as_saved() {
        let settings = json!({ "interval": 3600 });
        for (last, error, expected) in [
            (json!("2020-01-01T00:00:00Z"), "", "overdue"),
            (json!("2999-01-01T00:00:00Z"), "", "saved"),
            (json!("2999-01-01T00:00:00Z"), "no room", "failing"),
            (Json::Null, "paused after a restore", "paused"),
            (Json::Null, "", "no snapshot yet"),
        ] {
            let status = json!({ "last_snapshot_time": last, "last_snapshot_error": error });
            assert_eq!(state(&settings, &status).1, expected);
        }
        assert_eq!(state(&settings, &json!({ "archive_error": "denied" })).1, "failing");
    }
}

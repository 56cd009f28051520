//! Checks of the cluster as a whole.

use crate::facts::{Facts, Part, seconds};
use crate::report::{Checked, Weight};
use holdfast_sanitize::shell_word;
use serde_json::Value as Json;

const HOUR_S: i64 = 60 * 60;

pub(crate) fn key_shares(facts: &Facts) -> Part<Checked> {
    let mut checked = Checked::default();
    let number = |name: &str| facts.seal[name].as_u64().unwrap_or_default();
    match (number("t"), number("n")) {
        (0, _) => return Err("the cluster is not initialized".to_owned()),
        (1, _) => checked.add(
            Weight::Serious,
            "One key share is enough",
            "a single person or a single leak opens everything",
            "holdfast operator rekey --shares 5 --threshold 3",
        ),
        (threshold, shares) if threshold == shares => checked.add(
            Weight::Serious,
            format!("All {shares} key shares are needed"),
            "if one is lost, nobody can unseal a restarted cluster",
            "holdfast operator rekey --shares 5 --threshold 3",
        ),
        _ => {}
    }
    if facts.seal["two_share_sets"] == true {
        checked.add(
            Weight::Advice,
            "Two sets of key shares are valid",
            "until the rekey is finished, the previous shares still open the cluster and its new snapshots",
            "holdfast operator rekey --verify, with each new share",
        );
    }
    Ok(checked)
}

pub(crate) fn key_holders(facts: &Facts) -> Part<Checked> {
    let mut checked = Checked::default();
    // Only advice, so that a scheduled check with an older policy keeps its exit code.
    let list = facts.holders.as_ref().unwrap_or_else(|why| {
        checked.add(
            Weight::Advice,
            format!("the key holders' proofs of custody cannot be read: {why}"),
            "a lost share is otherwise noticed only in an outage",
            "Grant read and sudo on sys/ceremonies/holders.",
        );
        &Json::Null
    });
    let [recent, wanted, days] =
        ["recent", "wanted", "days"].map(|name| list[name].as_u64().unwrap_or_default());
    if recent < wanted {
        let name = |holder: &Json| match holder["name"].as_str() {
            Some(name) => name.to_owned(),
            None => format!("share {}", holder["share"]),
        };
        let holders = list["holders"].as_array().into_iter().flatten();
        let overdue = holders.filter(|holder| holder["recent"] != true);
        let overdue = overdue.map(name).collect::<Vec<_>>().join(", ");
        checked.add(
            Weight::Advice,
            format!("{recent} key holders proved custody in the last {days} days, but {wanted} should (overdue: {overdue})"),
            "a lost share is otherwise noticed only in an outage",
            "Each of them opens /ui/key-holders, or runs: holdfast ceremony prove",
        );
    }
    Ok(checked)
}

pub(crate) fn backups(facts: &Facts) -> Part<Checked> {
    let mut checked = schedules(facts).unwrap_or_else(Checked::unchecked);
    if facts.seal["outbound_paused"] == true {
        checked.add(
            Weight::Serious,
            "Outgoing work is paused after a restore",
            "expired credentials stay valid in other systems, and nothing is rotated, synced or backed up",
            "holdfast operator resume, when the cluster that saved the snapshot is out of service",
        );
    }
    Ok(checked)
}

pub(crate) fn audit(facts: &Facts) -> Part<Checked> {
    let devices = facts.audit.as_ref()?.as_object();
    let devices = devices.ok_or("the answer has an unknown form")?;
    let mut checked = Checked::default();
    // Without devices, the answer has only the fields of every response.
    let devices = devices
        .values()
        .filter(|device| device["accessor"].is_string());
    let is_required = |device: &&Json| device["options"]["required"] != "false";
    let fix = "holdfast audit enable file file_path=audit.log";
    match (
        devices.clone().count(),
        devices.clone().any(|device| is_required(&device)),
    ) {
        (0, _) => checked.add(
            Weight::Serious,
            "No audit device is enabled",
            "nobody can find out later who read a secret",
            fix,
        ),
        (_, false) => checked.add(
            Weight::Serious,
            "All audit devices are optional",
            "requests leave no record while the devices fail",
            fix,
        ),
        _ => {}
    }
    Ok(checked)
}

pub(crate) fn root_tokens(facts: &Facts) -> Part<Checked> {
    let access = facts.access.as_ref()?;
    let mut checked = Checked::default();
    let tokens = access["tokens"].as_array().into_iter().flatten();
    let is_root = |token: &&Json| {
        let policies = token["policies"].as_array();
        policies.is_some_and(|policies| policies.iter().any(|policy| policy == "root"))
    };
    let accessors = tokens
        .filter(is_root)
        .filter_map(|token| token["accessor"].as_str());
    let accessors: Vec<&str> = accessors.collect();
    let others: Vec<&str> = accessors
        .iter()
        .copied()
        .filter(|accessor| *accessor != facts.own_accessor)
        .collect();
    let why = "it may do everything, and it is nobody's in the audit log";
    if let Some(first) = others.first() {
        let what = match others.len() {
            1 => "A root token is left over".to_owned(),
            count => format!("{count} root tokens are left over"),
        };
        let fix = format!("holdfast token revoke --accessor {first}");
        checked.add(Weight::Serious, what, why, fix);
    }
    if others.len() < accessors.len() {
        let what = "The token of this command is a root token";
        let fix = "holdfast token revoke --self, when users with fewer rights can log in";
        checked.add(Weight::Serious, what, why, fix);
    }
    if access["complete"] == false {
        let text = "there are too many tokens to look at all of them";
        checked.unchecked.push(text.to_owned());
    }
    Ok(checked)
}

pub(crate) fn leases(facts: &Facts) -> Part<Checked> {
    let leases = facts.leases.as_ref()?;
    let mut checked = Checked::default();
    if facts.migration["source"].is_string() {
        checked.add(
            Weight::Serious,
            "A migration from Vault is unfinished",
            "expired credentials of the migrated mounts stay valid in other systems, and none are rotated",
            "holdfast migrate finish, when clients no longer use Vault",
        );
    }
    for (path, count) in leases["removed_mounts"].as_object().into_iter().flatten() {
        let prefix = shell_word(path.trim_end_matches('/'));
        checked.add(
            Weight::Serious,
            format!("{path} is disabled, but secrets of it remain in another system ({count})"),
            "they may still work until the cluster can remove them",
            format!(
                "Repair the connection. If that system is gone: holdfast lease revoke --force --removed --prefix {prefix}"
            ),
        );
    }
    Ok(checked)
}

pub(crate) fn jobs(facts: &Facts) -> Part<Checked> {
    let parked = facts.jobs.as_ref()?;
    let mut checked = Checked::default();
    for job in parked {
        let [name, mount, error] =
            ["job", "mount", "error"].map(|field| job[field].as_str().unwrap_or_default());
        checked.add(
            Weight::Serious,
            format!("The job {name} of {mount} is parked ({error})"),
            "its rotations or cleanups do not happen",
            "Remove the cause; the job is retried within 30 minutes. Details: holdfast read sys/jobs",
        );
    }
    Ok(checked)
}

fn schedules(facts: &Facts) -> Part<Checked> {
    let schedules = facts.schedules.as_ref()?;
    let mut checked = Checked::default();
    let remote = "holdfast operator snapshot schedule set hourly --every 1h --to s3://BUCKET/FOLDER --access-key ID";
    if schedules.is_empty() {
        checked.add(
            Weight::Serious,
            "No snapshots are scheduled",
            "a lost cluster or a wrong deletion cannot be undone",
            remote,
        );
        return Ok(checked);
    }
    for schedule in schedules {
        let (name, status) = (
            schedule["name"].as_str().unwrap_or_default(),
            &schedule["status"],
        );
        let interval_s = schedule["interval"].as_i64().unwrap_or_default();
        let age_s = seconds(&status["last_snapshot_time"]).map(|time| facts.now_s - time);
        let warning = status["last_retention_warning"].as_str();
        if let Some(warning) = warning.filter(|warning| !warning.is_empty()) {
            checked.add(
                Weight::Advice,
                format!("Schedule {name} cannot delete its older snapshots ({warning})"),
                "the bucket keeps more snapshots than the schedule says",
                "raise --keep of the schedule to cover the bucket's retention period",
            );
        }
        let error = status["last_snapshot_error"].as_str().unwrap_or_default();
        let what = match age_s {
            _ if !error.is_empty() => {
                format!("The last snapshot of schedule {name} failed ({error})")
            }
            None => format!("Schedule {name} has saved no snapshot yet"),
            Some(age_s) if age_s > 2 * interval_s + HOUR_S => {
                let hours = age_s / HOUR_S;
                format!("The last verified snapshot of schedule {name} is {hours} hours old")
            }
            Some(_) => continue,
        };
        let fix = match error.starts_with("paused") {
            true => format!("holdfast operator snapshot schedule resume {name}"),
            false => format!("holdfast operator snapshot schedule run {name}"),
        };
        checked.add(Weight::Serious, what, "newer data cannot be restored", fix);
    }
    if schedules
        .iter()
        .all(|schedule| schedule["storage_type"] == "local")
    {
        checked.add(
            Weight::Advice,
            "Snapshots are stored only on the nodes' own disks",
            "they are lost with the machines",
            remote,
        );
    }
    Ok(checked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn leases_of_disabled_engines_are_findings() {
        let found = |removed: Json| {
            let facts = Facts {
                now_s: 0,
                seal: Json::Null,
                members: Ok(Vec::new()),
                nodes: Vec::new(),
                audit: Ok(Json::Null),
                own_accessor: String::new(),
                access: Ok(Json::Null),
                schedules: Ok(Vec::new()),
                jobs: Ok(Vec::new()),
                holders: Ok(Json::Null),
                migration: Json::Null,
                game_days: Ok(Json::Null),
                leases: Ok(json!({ "lease_count": 0, "removed_mounts": removed })),
            };
            leases(&facts).unwrap().findings
        };
        assert!(found(json!({})).is_empty());
        let findings = found(json!({ "database/": 2 }));
        let [finding] = &findings[..] else {
            panic!("{findings:?}");
        };
        assert!(finding.what.starts_with("database/ is disabled"));
        let next = "holdfast lease revoke --force --removed --prefix database";
        assert!(finding.fix.ends_with(next), "{}", finding.fix);
    }
}

//! Checks of the cluster as a whole.

use crate::facts::{Fact, Facts, ScheduleFacts, Unknown};
use crate::report::{Checked, Weight};
use crate::rules_of_quorum::faults;
use holdfast_sanitize::shell_word;
use holdfast_wire::undo::RecoveryStatus;
use holdfast_wire::{
    ArchiveProbe, AuditDevice, HolderCustody, RotationProblem, SwitchEffect, UnrevokedLeases,
};

/// The RPO of a continuous backup.
const ARCHIVE_LAG_MS: u64 = 10_000;
const HOUR_S: i64 = 60 * 60;
const ROOT_ONLY: &str = "this version of the server examines only the root namespace";

pub(crate) fn key_shares(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let seal = facts.seal.as_ref()?;
    match (seal.threshold, seal.shares) {
        (0, _) => checked.skip("the cluster is not initialized"),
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
    if seal.two_share_sets == Some(true) {
        checked.add(
            Weight::Advice,
            "Two sets of key shares are valid",
            "until the rekey is finished, the previous shares still open the cluster and its new snapshots",
            "holdfast operator rekey --verify, with each new share or with --key",
        );
    }
    Ok(())
}

fn holder_webhook(facts: &Facts, checked: &mut Checked) {
    // The checks of the nodes report those that are unreadable.
    for own in facts.nodes.iter().flatten().filter_map(|node| node.own.as_ref().ok()) {
        if let Some(error) = &own.holder_webhook_error {
            checked.add(
                Weight::Serious,
                format!("Node {} cannot call the key holders ({error})", own.node_id),
                "they may not learn that they are needed",
                "repair the webhook, then: holdfast ceremony test-webhook",
            );
        }
    }
}

pub(crate) fn key_holders(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    holder_webhook(facts, checked);
    let Ok((counts, roster)) = facts.holders.as_ref().map_err(|why| checked.skip_harmless(why))
    else {
        return Ok(());
    };
    let (Some(recent), wanted, days) = (counts.recent, counts.wanted, counts.days) else {
        checked.skip_harmless("the node does not know the proofs of custody");
        return Ok(());
    };
    let names = |is_due: fn(&&HolderCustody) -> bool| {
        let name = |holder: &HolderCustody| {
            holder.name.clone().unwrap_or_else(|| format!("share {}", holder.share))
        };
        roster.holders.iter().filter(is_due).map(name).collect::<Vec<_>>().join(", ")
    };
    match &counts.backup {
        // The check of the backups reports the other obstacles.
        Some(backup) if backup.recovery_keys < backup.threshold => {
            let what = format!(
                "Too few key holders have proved their recovery key to open a backup (due: {})",
                names(|holder| holder.recovery_recent != Some(true))
            );
            let fix = "Each of them proves custody with the recovery key: at /ui/key-holders, or with holdfast ceremony prove --key FILE";
            checked.add(
                Weight::Advice,
                what,
                "passkeys work neither at another address nor in a restore drill",
                fix,
            );
        }
        Some(_) => {}
        None => checked.skip_harmless("this version of the server does not report recovery keys"),
    }
    if recent < wanted {
        let overdue = names(|holder| !holder.recent);
        checked.add(
            Weight::Advice,
            format!("{recent} key holders proved custody in the last {days} days, but {wanted} should (overdue: {overdue})"),
            "a lost share is otherwise noticed only in an outage",
            "Each of them opens /ui/key-holders, or runs: holdfast ceremony prove",
        );
    }
    Ok(())
}

pub(crate) fn backups(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    if facts.seal.as_ref()?.outbound_paused == Some(true) {
        checked.add(
            Weight::Serious,
            "Outgoing work is paused after a restore",
            "expired credentials stay valid in other systems, and nothing is rotated, synced or backed up",
            "holdfast operator resume, when the cluster that saved the snapshot is out of service",
        );
    }
    schedules(facts, checked)
}

pub(crate) fn audit(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    faults(facts, checked, "audit").unwrap_or_else(|why| checked.skip(why));
    let devices = facts.audit.as_ref()?;
    let is_required = |device: &AuditDevice| {
        let is_optional = device.options.get("required").is_some_and(|own| own == "false");
        device.required.unwrap_or(!device.discards() && !is_optional)
    };
    let fix = "holdfast audit enable file file_path=audit.log";
    match (devices.len(), devices.values().any(is_required)) {
        (0, _) => checked.add(
            Weight::Serious,
            "No audit device is enabled",
            "nobody can find out later who read a secret",
            fix,
        ),
        (_, false) => checked.add(
            Weight::Serious,
            "All audit devices are optional or discard their records",
            "requests can succeed without leaving a record",
            fix,
        ),
        _ => {}
    }
    for (id, own) in checked.of_nodes(facts, |node| &node.own)? {
        let failing =
            checked.reported(id, "failing audit devices", own.failing_audit_devices.as_ref());
        for (path, device) in devices {
            if failing.is_some_and(|failing| failing.contains(&device.accessor)) {
                let what = format!("The audit device {path} fails on node {id}");
                checked.add(
                    Weight::Serious,
                    what,
                    "its log lacks records",
                    "see the log of this node",
                );
            }
        }
    }
    Ok(())
}

pub(crate) fn root_tokens(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let access = facts.access.as_ref()?;
    let roots =
        access.tokens.iter().filter(|token| token.policies.iter().any(|policy| policy == "root"));
    // A root token can always look itself up.
    let is_own =
        |accessor: &&String| facts.own_token.as_ref().is_ok_and(|own| own.accessor == **accessor);
    let (own, others): (Vec<_>, Vec<_>) = roots.map(|token| &token.accessor).partition(is_own);
    let why = "it may do everything, and it is nobody's in the audit log";
    if let Some(first) = others.first() {
        let what = match others.len() {
            1 => "A root token is left over".to_owned(),
            count => format!("{count} root tokens are left over"),
        };
        let fix = format!("holdfast token revoke --accessor {first}");
        checked.add(Weight::Serious, what, why, fix);
    }
    if !own.is_empty() {
        let what = "The token of this command is a root token";
        let fix = "holdfast token revoke --self, when users with fewer rights can log in";
        checked.add(Weight::Serious, what, why, fix);
    }
    match (access.tokens_complete, access.complete) {
        (Some(true), _) | (None, true) => {}
        (Some(false), _) => checked.skip("there are too many tokens to look at all of them"),
        (None, false) => {
            checked.skip("this version of the server does not say whether it examined all tokens")
        }
    }
    Ok(())
}

pub(crate) fn leases(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    match &facts.migration {
        Ok(migration) if migration.state == "none" => {}
        Ok(_) => checked.add(
            Weight::Serious,
            "A migration from Vault is unfinished",
            "expired credentials of the migrated mounts stay valid in other systems, and none are rotated",
            "holdfast migrate finish, when clients no longer use Vault",
        ),
        Err(why @ Unknown::Unsupported(_)) => checked.skip_harmless(why),
        Err(why) => checked.skip(why),
    }
    let leases = facts.leases.as_ref()?;
    let mounts = leases.mounts.clone().unwrap_or_else(|| {
        checked.skip(format!("{ROOT_ONLY}, and only its disabled mounts"));
        let disabled = |(mount, retried): (&String, &u64)| UnrevokedLeases {
            namespace: String::new(),
            mount: mount.clone(),
            disabled: true,
            retried: *retried,
            irrevocable: 0,
        };
        leases.removed_mounts.iter().flatten().map(disabled).collect()
    });
    for one in mounts {
        let (path, count) =
            (format!("{}{}", one.namespace, one.mount), one.retried + one.irrevocable);
        let mut flags = format!("--prefix {}", shell_word(one.mount.trim_end_matches('/')));
        if !one.namespace.is_empty() {
            flags =
                format!("--namespace {} {flags}", shell_word(one.namespace.trim_end_matches('/')));
        }
        let (weight, what, next) = if one.disabled {
            let what =
                format!("{path} is disabled, but secrets of it remain in another system ({count})");
            (
                Weight::Serious,
                what,
                format!("If that system is gone: holdfast lease revoke --force --removed {flags}"),
            )
        } else if one.irrevocable > 0 {
            let list = shell_word(&format!("{}sys/leases", one.namespace)).to_string();
            let what = format!("{path} has irrevocable leases ({})", one.irrevocable);
            (
                Weight::Serious,
                what,
                format!(
                    "Then: holdfast lease revoke {flags}. List them: holdfast read {list} type=irrevocable"
                ),
            )
        } else {
            let what = format!("{path} has leases whose revocation has failed ({count})");
            (Weight::Advice, what, "The cluster tries again within an hour.".to_owned())
        };
        let why = "they may still work until the cluster can remove them";
        checked.add(weight, what, why, format!("Repair the connection. {next}"));
    }
    Ok(())
}

/// Lists what the cluster setting `vault_create_update` would change.
pub(crate) fn policies(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let Ok(migration) = facts.migration.as_ref().map_err(|why| checked.skip_harmless(why)) else {
        return Ok(());
    };
    let Some(status) = &migration.create_update else {
        checked.skip_harmless("this version of the server lacks the setting vault_create_update");
        return Ok(());
    };
    if !status.as_vault {
        let first = if status.can_switch { "" } else { "upgrade all nodes, then " };
        checked.add(
            Weight::Advice,
            format!("`create` and `update` differ from Vault on {} routes (affected rules: {})", status.routes.len(), status.affected.len()),
            "policies that were written for Vault allow other first writes",
            format!("review the affected rules, then {first}holdfast cluster settings --vault-create-update true"),
        );
    }
    for rule in &status.affected {
        let why = match rule.effect {
            SwitchEffect::Wider => "it would begin to allow first writes",
            SwitchEffect::Narrower => "it would no longer allow first writes",
            SwitchEffect::ApprovalBypassed => "first writes would bypass its control group",
            SwitchEffect::ApprovalAdded => "first writes would need a further approval",
        };
        let what = format!(
            "vault_create_update affects the rule {:?} of policy {}{} on {}",
            rule.path, rule.namespace, rule.policy, rule.route
        );
        checked.add(Weight::Advice, what, why, "name both capabilities in the rule, or neither");
    }
    if !status.complete {
        checked.skip_harmless(
            "there are too many policies to list all rules that vault_create_update affects",
        );
    }
    Ok(())
}

fn retired_keys(facts: &Facts, status: &RecoveryStatus, checked: &mut Checked) {
    const ROUTINE: &str =
        "if the keys were retired only as a routine: holdfast delete sys/restore/revived-keys";
    if let Some(names) = &status.revived_holders {
        let (weight, what) = match names.join(", ").as_str() {
            // Then they count as revived even if they have never changed.
            "" if status.exposed_ca == Some(true) || status.exposed_audit_key == Some(true) => (
                Weight::Advice,
                "After a restore from before a key rotation, the key shares count as exposed"
                    .to_owned(),
            ),
            "" => (
                Weight::Advice,
                "A restore has brought back retired key shares or root keys".to_owned(),
            ),
            names => (
                Weight::Serious,
                format!("A restore has brought back removed key holders or seals: {names}"),
            ),
        };
        checked.add(
            weight,
            what,
            "they open the cluster and its new backups",
            format!("remove those seals, and then rekey without those keys (holdfast operator rekey); {ROUTINE}"),
        );
    }
    for (is_exposed, key, command) in [
        (status.exposed_ca, "cluster CA", "rotate-ca prepare"),
        (status.exposed_audit_key, "audit key", "rotate --audit-key"),
    ] {
        if is_exposed == Some(true) {
            let fix = format!(
                "repeat docs/operations/compromise.md, where `holdfast operator {command}` follows the rekey; {ROUTINE}"
            );
            checked.add(
                Weight::Serious,
                format!("A restore has put the {key} under keys from before a rotation"),
                "a thief of those keys may have it, and backups stay paused",
                fix,
            );
        }
    }
    let is_member = |id: &u64| {
        facts.members.as_ref().map_or(true, |all| all.iter().any(|one| one.node_id == *id))
    };
    if status.ca_rotation_unfinished == Some(true)
        || status.ca_unconfirmed_nodes.iter().flatten().any(is_member)
    {
        checked.add(
            Weight::Serious,
            "A rotation of the cluster CA is unfinished",
            "nodes may trust both CAs",
            "holdfast operator rotate-ca status",
        );
    }
}

/// Mostly advice: the cluster cannot tell which of the restored differences were intended.
pub(crate) fn recovery(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    const DONE: &str = "when all of these are done: holdfast delete sys/restore/status";
    if let Err(why @ Unknown::Unsupported(_)) = &facts.recovery {
        checked.skip_harmless(why);
        return Ok(());
    }
    let status = facts.recovery.as_ref()?;
    retired_keys(facts, status, checked);
    if status.repairing {
        checked.skip("the leader has not yet examined the last restore or quorum recovery; check again in a minute");
    }
    for time in &status.lost_after {
        checked.add(Weight::Advice, format!("A restore or a quorum recovery has lost changes after {time}, and it is not known which"),
            "transit key versions, revocations of certificates, secret IDs, devices and (in a quorum recovery) tokens, deleted logins, incidents, root passwords and leases can be among them",
            format!("find them in the audit log, and repeat them; after a restore into a new cluster, see holdfast operator snapshot end-secret-ids; {DONE}"));
    }
    for difference in &status.differences {
        if let Some((why, fix)) = difference.follow_up() {
            checked.add(Weight::Advice, difference.to_string(), why, format!("{fix}; {DONE}"));
        }
    }
    for path in &status.paused_mounts {
        checked.add(
            Weight::Advice,
            format!("The restored mount {path} is paused"),
            "it runs no job, such as rotation or building CRLs",
            format!("disable it, or see: holdfast operator resume --mount {path} --dry-run"),
        );
    }
    if status.deleted_mount_retention.is_none() {
        checked.add(Weight::Advice, "Disabling a mount erases its data at once", "only a snapshot can undo a mistake", "once all nodes are upgraded: holdfast cluster settings --deleted-mount-retention 168h (0 keeps it so)");
    }
    Ok(())
}

pub(crate) fn jobs(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let jobs = facts.jobs.as_ref()?;
    if jobs.includes_child_namespaces != Some(true) {
        checked.skip(ROOT_ONLY);
    }
    for job in &jobs.parked {
        let (name, mount, error) = (&job.job, &job.mount, &job.error);
        checked.add(
            Weight::Serious,
            format!("The job {name} of {mount} is parked ({error})"),
            "its rotations or cleanups do not happen",
            "Remove the cause; the job is retried within 30 minutes. Details: holdfast read sys/jobs include_child_namespaces=true",
        );
    }
    match &jobs.rotations {
        Some(all) => all.iter().for_each(|one| rotation(checked, one)),
        None => checked.skip("this version of the server does not report failing rotations: holdfast rotation list shows them, in each namespace"),
    }
    Ok(())
}

fn rotation(checked: &mut Checked, one: &RotationProblem) {
    let path = format!("{}{}", one.namespace, one.rotate_path);
    if let Some(error) = &one.error {
        checked.add(
            Weight::Serious,
            format!("The rotation at {path} fails ({error})"),
            "the credential is not replaced, and clients may get none",
            format!("Remove the cause; it is retried within an hour, or now with: holdfast write --force {}", shell_word(&path)),
        );
    }
    if let Some(warning) = &one.schedule_warning {
        checked.add(
            Weight::Advice,
            format!("The rotation_schedule behind {path} needs a review: {warning}"),
            "the credential may be rotated less often than you expect",
            "write rotation_schedule again; the same text confirms Vault's meaning",
        );
    }
}

fn schedule(facts: &Facts, checked: &mut Checked, one: &ScheduleFacts) -> Fact<()> {
    let (name, config, status) = (&one.name, &one.config, &one.status);
    let age_s = status.last_snapshot_time.as_ref().map(|time| facts.age_s(time)).transpose()?;
    let warning = &status.last_retention_warning;
    if !warning.is_empty() {
        checked.add(
            Weight::Advice,
            format!("Schedule {name} cannot delete its older snapshots ({warning})"),
            "the destination keeps more snapshots than the schedule says",
            match warning {
                _ if warning.starts_with("Object Lock") => "raise --keep of the schedule to cover the bucket's retention period",
                _ if warning.starts_with("schedule ") => "give one of the two another folder or file_prefix",
                _ => "allow the schedule to list and delete its files, or expire them with a lifecycle rule",
            },
        );
    }
    let error = &status.last_snapshot_error;
    let what = match age_s {
        _ if !error.is_empty() => {
            format!("The last snapshot of schedule {name} failed ({error})")
        }
        None => format!("Schedule {name} has saved no snapshot yet"),
        Some(age_s)
            if age_s > HOUR_S.saturating_add_unsigned(config.interval.saturating_mul(2)) =>
        {
            let hours = age_s / HOUR_S;
            format!("The last verified snapshot of schedule {name} is {hours} hours old")
        }
        Some(_) if status.last_snapshot_predates_rekey == Some(true) => {
            format!("The last snapshot of schedule {name} needs the key shares from before a rekey")
        }
        // A server with this route also reports rekeys.
        Some(_) => match one.probe.as_ref().map_err(|why| checked.skip(why)) {
            Ok(probe) if !probe.error.is_empty() => {
                format!("The last snapshot of schedule {name} cannot be read ({})", probe.error)
            }
            _ => return Ok(()),
        },
    };
    let fix = schedule_fix(name, error);
    checked.add(Weight::Serious, what, schedule_risk(one), fix);
    Ok(())
}

/// Segments go on without a new base.
fn schedule_risk(one: &ScheduleFacts) -> &'static str {
    match one.probe.as_ref().map(|probe| &probe.archive) {
        Ok(Some(ArchiveProbe::Found { lag_ms, .. }))
            if *lag_ms <= ARCHIVE_LAG_MS
                && !is_schedule_paused(&one.status.last_snapshot_error)
                && one.status.last_snapshot_predates_rekey != Some(true) =>
        {
            "the continuous backup is current, but depends on an older base, and cannot continue after a key rotation"
        }
        _ => "newer data cannot be restored",
    }
}

/// Whether a schedule's `last_snapshot_error` is a pause. Only its start tells, because a failure quotes the destination.
#[must_use]
pub fn is_schedule_paused(error: &str) -> bool {
    let state = error.split_once(", because ");
    matches!(state, Some(("paused" | "outgoing work is paused", _)))
}

/// Each kind of pause has its own way out.
fn schedule_fix(name: &str, error: &str) -> String {
    match error.split_once(", because ") {
        Some(("paused", why)) if why.contains("cluster CA") => {
            "take the steps under `recovery` first".to_owned()
        }
        Some(("paused", _)) => format!("holdfast operator snapshot schedule resume {name}"),
        Some(("outgoing work is paused", _)) => {
            "when the other cluster is out of service: holdfast operator resume".to_owned()
        }
        _ => format!("holdfast operator snapshot schedule run {name}"),
    }
}

fn archive(facts: &Facts, checked: &mut Checked, one: &ScheduleFacts) {
    let name = &one.name;
    if let Some(damage) = one.status.archive_damage.as_ref().filter(|text| !text.is_empty()) {
        checked.add(
            Weight::Serious,
            format!("The continuous backup of schedule {name} is damaged ({damage})"),
            "the points from there to the next base need that file",
            format!("put the file back; if it is gone for good: holdfast delete sys/storage/raft/snapshot-auto/damage/{name}"),
        );
    }
    // `schedule` reports a pause, and a probe that is unknown.
    if one.config.continuous != Some(true) || is_schedule_paused(&one.status.last_snapshot_error) {
        return;
    }
    let error = one.status.archive_error.as_deref().unwrap_or_default();
    let what = match one.probe.as_ref().map(|probe| &probe.archive) {
        _ if !error.is_empty() => format!("fails ({error})"),
        Ok(Some(ArchiveProbe::Failed { error })) => {
            format!("cannot be restored to the present ({error})")
        }
        Ok(Some(ArchiveProbe::Found { time, lag_ms, .. })) if *lag_ms > ARCHIVE_LAG_MS => {
            format!("lags by {} seconds, and ends at {time}", lag_ms / 1000)
        }
        Ok(None) => return checked.skip("the node did not examine the continuous backup"),
        _ => return,
    };
    let fix = match facts.members.iter().flatten().find(|one| one.active_node) {
        Some(leader) if leader.sealed == Some(true) => format!(
            "only the leader writes it, and node {} is sealed: holdfast operator unseal",
            leader.node_id
        ),
        _ => format!(
            "repair the destination; if files are lost or damaged: holdfast operator snapshot schedule run {name}"
        ),
    };
    checked.add(
        Weight::Serious,
        format!("The continuous backup of schedule {name} {what}"),
        "a loss of all nodes would lose the newest changes",
        fix,
    );
}

fn schedules(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let schedules = facts.schedules.as_ref()?;
    let remote = "holdfast operator snapshot schedule set hourly --every 1h --to s3://BUCKET/FOLDER --access-key ID";
    if schedules.is_empty() {
        checked.add(
            Weight::Serious,
            "No snapshots are scheduled",
            "a lost cluster or a wrong deletion cannot be undone",
            remote,
        );
        return Ok(());
    }
    for one in schedules {
        schedule(facts, checked, one)?;
        archive(facts, checked, one);
    }
    if schedules.iter().all(|one| one.config.storage_type == "local") {
        checked.add(
            Weight::Advice,
            "Snapshots are stored only on the nodes' own disks",
            "they are lost with the machines",
            remote,
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::ScheduleFacts;
    use crate::facts::parse;
    use serde_json::json;

    #[test]
    fn failed_base_loses_no_data_while_the_segments_are_current() {
        let found = |lag_ms| json!({ "time": "", "index": 1, "lag_ms": lag_ms });
        for (archive, error, predates_rekey, is_current) in [
            (found(0), "no space", false, true),
            (found(10_001), "no space", false, false),
            (found(0), "no space", true, false),
            (found(0), "paused, because of a restore", false, false),
            (json!({ "error": "missing" }), "no space", false, false),
            (json!(null), "no space", false, false),
        ] {
            let status = json!({
                "last_snapshot_error": error,
                "last_retention_warning": "",
                "last_snapshot_predates_rekey": predates_rekey,
            });
            let config = json!({ "interval": 60, "storage_type": "local" });
            let risk = super::schedule_risk(&ScheduleFacts {
                name: "a".to_owned(),
                config: parse("", &config).unwrap(),
                status: parse("", &status).unwrap(),
                probe: parse("", &json!({ "error": "", "archive": archive })),
            });
            assert_eq!(risk.contains("is current"), is_current, "{archive} {error}");
        }
    }

    #[test]
    fn fix_of_a_schedule_is_that_of_its_pause() {
        for (error, fix) in [
            ("paused, because a restore has put the cluster CA", "`recovery`"),
            ("paused, because a snapshot was restored", "resume a"),
            ("outgoing work is paused, because the", "operator resume"),
            ("file://node-1/paused: no space", "run a"),
            ("file://node-1/paused, because full: no space", "run a"),
        ] {
            assert!(super::schedule_fix("a", error).contains(fix), "{error}");
            assert_eq!(super::is_schedule_paused(error), fix != "run a", "{error}");
        }
    }
}

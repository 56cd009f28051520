//! Checks of the nodes.

use crate::facts::{Facts, Part, seconds};
use crate::majority;
use crate::report::{Checked, Weight};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// A node that was not heard of for this long is unreachable.
const SILENT_MS: u64 = 10_000;
/// Maximum lag of a node in log entries before `operator check` reports it.
const LAG_MAX: u64 = 10_000;
/// The first data format with read leases. This crate works without the server, so it cannot use `FormatGate`.
const READ_LEASES_FORMAT: u64 = 8;
const DAY_S: i64 = 24 * 60 * 60;
/// Days before the expiry of the cluster CA from which it is reported, and from which that is serious.
const CA_ADVICE_DAYS: i64 = 365;
const CA_SERIOUS_DAYS: i64 = 30;
/// Offsets of clocks, in milliseconds. A node that is off by more than the second one cannot lead.
const CLOCK_ADVICE_MS: u64 = 1_000;
const CLOCK_SERIOUS_MS: u64 = 5_000;

fn id(member: &Json) -> u64 {
    member["node_id"].as_u64().unwrap_or_default()
}

fn text<'a>(value: &'a Json, name: &str) -> &'a str {
    value[name].as_str().unwrap_or_default()
}

pub(crate) fn elements(array: &Json) -> &[Json] {
    array.as_array().map_or(&[], Vec::as_slice)
}

pub(crate) fn nodes(facts: &Facts) -> Part<Checked> {
    let members = facts.members.as_ref()?;
    let mut checked = Checked::default();
    let indexes = members
        .iter()
        .filter_map(|member| member["last_index"].as_u64());
    let newest = indexes.max().unwrap_or_default();
    // Without a majority nothing can be replaced. The check of the voters says what to do.
    let has_majority = majority::lost(members).is_none();
    for member in members {
        let id = id(member);
        let silent = member["last_contact_ms"]
            .as_u64()
            .is_none_or(|ms| ms > SILENT_MS);
        let behind = newest - member["last_index"].as_u64().unwrap_or_default();
        let replace = format!("holdfast operator members replace {id}");
        let (what, why, fix) = if silent && !has_majority {
            let why = "the others are no majority without it";
            ("does not answer the others", why, "start it".to_owned())
        } else if silent {
            let why = "the cluster tolerates one failure less";
            (
                "does not answer the others",
                why,
                format!("start it, or {replace}"),
            )
        } else if member["quarantined"] == true {
            let why = "it has lost data, and does not vote any more";
            ("is in quarantine", why, replace)
        } else if member["sealed"] == true {
            let why = "it answers no requests";
            ("is sealed", why, "holdfast operator unseal".to_owned())
        } else if behind > LAG_MAX {
            let why = "it cannot replace the leader";
            let fix = "holdfast operator members, until it has caught up; check its disk and network if it does not";
            ("is behind", why, fix.to_owned())
        } else {
            continue;
        };
        checked.add(Weight::Serious, format!("Node {id} {what}"), why, fix);
    }
    for node in &facts.nodes {
        if let Some(health) = checked.known(node, &node.health) {
            let trouble = text(health, "trouble").split("; ");
            // Other checks report these.
            let is_new =
                |part: &&str| !part.is_empty() && !part.contains("disk") && !part.contains("clock");
            for part in trouble.filter(is_new) {
                let what = format!("Node {} reports: {part}", node.id);
                let why = "it may fail or slow down the cluster";
                checked.add(Weight::Serious, what, why, "see the log of this node");
            }
        }
    }
    Ok(checked)
}

pub(crate) fn disks(facts: &Facts) -> Part<Checked> {
    let members = facts.members.as_ref()?;
    let mut checked = Checked::default();
    for member in members {
        let id = id(member);
        let free = member["disk_free_bytes"].as_u64().map(|bytes| bytes >> 20);
        let Some(free) = free else {
            let text = format!("node {id} has not reported its disk");
            checked.unchecked.push(text);
            continue;
        };
        if text(member, "disk_room") != "enough" {
            checked.add(
                Weight::Serious,
                format!("The disk of node {id} has {free} MiB left"),
                "full disks refuse new secrets, then the node stops",
                "enlarge the disk, or delete old audit files, snapshots and secrets",
            );
        }
    }
    Ok(checked)
}

pub(crate) fn voters(facts: &Facts) -> Part<Checked> {
    let members = facts.members.as_ref()?;
    let mut checked = Checked::default();
    if let Some(lost) = majority::lost(members) {
        let why = "nothing can be written";
        checked.add(Weight::Serious, lost.what, why, lost.fix);
        return Ok(checked);
    }
    let voters = members.iter().filter(|member| member["voter"] == true);
    match voters.count() {
        count @ (1 | 2) => checked.add(
            Weight::Serious,
            format!("Only {count} of the nodes can vote"),
            "the loss of one stops the cluster",
            "holdfast cluster invite, until there are three",
        ),
        count if count % 2 == 0 => checked.add(
            Weight::Advice,
            format!("{count} nodes vote"),
            "they tolerate no more failures than one node less",
            "holdfast cluster invite for one more, or holdfast operator members demote NODE",
        ),
        _ => {}
    }
    Ok(checked)
}

pub(crate) fn automatic_seals(facts: &Facts) -> Part<Checked> {
    let mut checked = Checked::default();
    let mut kinds = BTreeSet::new();
    for node in &facts.nodes {
        let Some(seals) = checked.known(node, &node.seals) else {
            continue;
        };
        for seal in seals {
            kinds.insert(text(seal, "type"));
            let (name, state) = (text(seal, "name"), text(seal, "state"));
            if state != "works" {
                let error = seal["error"].as_str().map(|error| format!(" ({error})"));
                let error = error.unwrap_or_default();
                checked.add(
                    Weight::Serious,
                    format!("Automatic seal {name} on node {}: {state}{error}", node.id),
                    "after a restart the node waits for key holders",
                    "holdfast operator auto-unseal list",
                );
            }
        }
    }
    if kinds.iter().eq(["key-file"].iter()) {
        checked.add(
            Weight::Advice,
            "The only automatic seal is a key file",
            "whoever copies a node's disk with the file reads everything",
            "holdfast operator auto-unseal add NAME, for a KMS, an HSM, a TPM or another cluster",
        );
    }
    facts.members.as_ref()?;
    Ok(checked)
}

pub(crate) fn encryption(facts: &Facts) -> Part<Checked> {
    let members = facts.members.as_ref()?;
    let mut checked = Checked::default();
    let plain = members
        .iter()
        .filter(|member| text(member, "api_address").starts_with("http://"));
    let plain: Vec<String> = plain.map(|member| id(member).to_string()).collect();
    if !plain.is_empty() {
        checked.add(
            Weight::Serious,
            format!("Clients use plain HTTP (nodes: {})", plain.join(", ")),
            "tokens and secrets are readable on the way",
            "set `tls` in [api] of holdfast.toml; holdfast cluster certs makes certificates",
        );
    }
    Ok(checked)
}

pub(crate) fn certificates(facts: &Facts) -> Part<Checked> {
    let mut checked = Checked::default();
    for node in &facts.nodes {
        let Some(own) = checked.known(node, &node.own) else {
            continue;
        };
        for (name, whom, why) in [
            (
                "peer_certificate_expires",
                "other nodes",
                "the others will refuse the node",
            ),
            (
                "api_certificate_expires",
                "clients",
                "clients will refuse the node",
            ),
        ] {
            let Some(expires) = seconds(&own[name]) else {
                continue;
            };
            let days = (expires - facts.now_s) / DAY_S;
            let weight = if days < 7 {
                Weight::Serious
            } else {
                Weight::Advice
            };
            if days < 21 {
                let what = format!(
                    "The certificate of node {} for {whom} ends in {days} days",
                    node.id
                );
                let fix = "write new certificate files; the node uses them without a restart";
                checked.add(weight, what, why, fix);
            }
        }
    }
    let known = facts.nodes.iter().filter_map(|node| node.own.as_ref().ok());
    let expires = known
        .filter_map(|own| seconds(&own["ca_certificate_expires"]))
        .min();
    if let Some(days @ ..=CA_ADVICE_DAYS) = expires.map(|at| (at - facts.now_s) / DAY_S) {
        checked.add(
            if days < CA_SERIOUS_DAYS {
                Weight::Serious
            } else {
                Weight::Advice
            },
            format!("The cluster CA expires in {days} days"),
            "clients will refuse every node",
            "move to a new CA, as docs/operations/tls.md describes",
        );
    }
    facts.members.as_ref()?;
    Ok(checked)
}

/// Metrics that were read within this time are scraped.
const SCRAPED_S: i64 = 10 * 60;

pub(crate) fn monitoring(facts: &Facts) -> Part<Checked> {
    let mut checked = Checked::default();
    let mut silent = Vec::new();
    for node in &facts.nodes {
        if let Some(own) = checked.known(node, &node.own) {
            let read = seconds(&own["metrics_read_time"]);
            if read.is_none_or(|read| facts.now_s - read > SCRAPED_S) {
                silent.push(node.id.to_string());
            }
        }
    }
    if !silent.is_empty() {
        checked.add(
            Weight::Serious,
            format!("Nothing monitors the metrics (nodes: {})", silent.join(", ")),
            "no alert can warn of failures, full disks or missing snapshots",
            "let Prometheus scrape all nodes: cluster-config/monitoring/ has its configuration, alerts and dashboards",
        );
    }
    facts.members.as_ref()?;
    Ok(checked)
}

pub(crate) fn clocks(facts: &Facts) -> Part<Checked> {
    let members = facts.members.as_ref()?;
    let mut checked = Checked::default();
    for member in members {
        let skew_ms = member["clock_skew_ms"].as_i64().unwrap_or_default();
        let off_ms = skew_ms.unsigned_abs();
        if off_ms < CLOCK_ADVICE_MS {
            continue;
        }
        let weight = if off_ms < CLOCK_SERIOUS_MS {
            Weight::Advice
        } else {
            Weight::Serious
        };
        checked.add(
            weight,
            format!("The clock of node {} is {skew_ms} ms off", id(member)),
            "tokens and leases may end at the wrong time, and the node cannot lead",
            "chronyc makestep, on this node",
        );
    }
    Ok(checked)
}

pub(crate) fn places(facts: &Facts) -> Part<Checked> {
    let members = facts.members.as_ref()?;
    let mut checked = Checked::default();
    let voters = members.iter().filter(|member| member["voter"] == true);
    let place = |member| (text(member, "region"), text(member, "redundancy_zone"));
    let places: Vec<(&str, &str)> = voters.map(place).collect();
    let Some((region, zone)) = places
        .first()
        .filter(|first| places.len() > 1 && places.iter().all(|place| place == *first))
    else {
        return Ok(checked);
    };
    let what = match (*region, *zone) {
        ("", "") => "The nodes do not say where they are".to_owned(),
        (region, "") => format!("All nodes are in region {region}, without zones"),
        ("", zone) => format!("All nodes are in zone {zone}"),
        (region, zone) => format!("All nodes are in region {region}, zone {zone}"),
    };
    let fix = if region.is_empty() {
        "add --region NAME to SERVER_FLAGS in /etc/holdfast/holdfast.env on each node, then systemctl restart holdfast"
    } else {
        "holdfast cluster invite, for a machine elsewhere: add --region NAME to the printed command"
    };
    let why = "one failure of power or network may stop all of them";
    checked.add(Weight::Advice, what, why, fix);
    Ok(checked)
}

pub(crate) fn read_leases(facts: &Facts) -> Part<Checked> {
    let members = facts.members.as_ref()?;
    let mut checked = Checked::default();
    let mut unmatched = BTreeSet::new();
    // The facts have a node for each member, in the same order.
    for (member, node) in members.iter().zip(&facts.nodes) {
        let own = checked.known(node, &node.own);
        let Some(own) = own.filter(|own| own["read_leases"] == true) else {
            continue;
        };
        let why = "its linearizable reads wait for the leader";
        let format = own["data_format"].as_u64().unwrap_or_default();
        if format < READ_LEASES_FORMAT {
            let what = format!(
                "Read leases need data format {READ_LEASES_FORMAT}, and the cluster has {format}"
            );
            let fix = "upgrade all members, and start or remove those that do not answer";
            checked.add(Weight::Advice, what, "no lease is granted", fix);
            break;
        }
        let ids = elements(&own["read_lease_holders"]);
        let regions = elements(&own["read_lease_regions"]);
        for (list, field) in [(ids, "node_id"), (regions, "region")] {
            let is_unmatched = |entry: &&Json| members.iter().all(|one| one[field] != **entry);
            unmatched.extend(list.iter().filter(is_unmatched).map(Json::to_string));
        }
        let is_chosen = ids.contains(&member["node_id"])
            || regions.contains(&member["region"])
            || (ids.is_empty() && regions.is_empty());
        if is_chosen && own["read_lease"] != true {
            let what = format!("Node {} holds no read lease", node.id);
            let fix = "holdfast cluster settings --read-leases true, if the leader has them off; otherwise check this node's disk, its load and its network to the leader";
            checked.add(Weight::Advice, what, why, fix);
        }
    }
    for entry in unmatched {
        let what = format!("No member matches the read lease holder {entry}");
        let fix =
            "holdfast cluster settings --read-lease-holders ID,… or --read-lease-regions NAME,…";
        checked.add(Weight::Advice, what, "a node may lack its lease", fix);
    }
    Ok(checked)
}

pub(crate) fn versions(facts: &Facts) -> Part<Checked> {
    let mut checked = Checked::default();
    let mut versions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for node in &facts.nodes {
        if let Some(health) = checked.known(node, &node.health) {
            let nodes = versions.entry(text(health, "version")).or_default();
            nodes.push(node.id.to_string());
        }
    }
    if versions.len() > 1 {
        let shown = versions.iter().map(|(version, nodes)| {
            let nodes = nodes.join(", ");
            format!("{version} (nodes: {nodes})")
        });
        let shown: Vec<String> = shown.collect();
        checked.add(
            Weight::Advice,
            format!("The nodes run different versions: {}", shown.join("; ")),
            "new features wait until all nodes have them",
            "install the newest version on all nodes, one after the other",
        );
    }
    facts.members.as_ref()?;
    Ok(checked)
}

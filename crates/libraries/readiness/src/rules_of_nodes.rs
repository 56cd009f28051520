//! Checks of the nodes.

use crate::facts::{Fact, Facts};
use crate::health::{CLOCK_SERIOUS_MS, answers, clock_error_ms};
use crate::report::{Checked, Weight};
use crate::rules_of_quorum::faults;
use holdfast_wire::{AutoSeal, AutoSealState, DiskLevel};
use std::collections::{BTreeMap, BTreeSet};

/// The first data format with read leases. This crate works without the server, so it cannot use `FormatGate`.
const READ_LEASES_FORMAT: u32 = 8;
const DAY_S: i64 = 24 * 60 * 60;
/// Days before the expiry of the cluster CA from which it is reported, and from which that is serious.
const CA_ADVICE_DAYS: i64 = 365;
const CA_SERIOUS_DAYS: i64 = 30;
/// Clock skew in milliseconds from which it is reported.
const CLOCK_ADVICE_MS: u64 = 1_000;
/// Beyond this many milliseconds between the cluster's date and the clocks, nodes issue no dates.
const DATE_GAP_MS: u64 = 15_000;
const SILENT: &str = "it does not answer the others";

pub(crate) fn disks(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    for member in facts.members.as_ref()? {
        let id = member.node_id;
        match member.disk_room.zip(member.disk_free_bytes).zip(member.disk_stalled) {
            _ if !answers(member) => checked.skip_node(id, SILENT),
            None => checked.skip_node(id, "it does not report the state of its disk"),
            Some(((DiskLevel::Low, free), _)) => checked.add(
                Weight::Serious,
                format!("The disk of node {id} has {} MiB left", free >> 20),
                "full disks refuse new secrets, then the node stops",
                "enlarge the disk, or delete old audit files, snapshots and secrets",
            ),
            Some(_) => {}
        }
    }
    faults(facts, checked, "disks")
}

pub(crate) fn automatic_seals(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let nodes = checked.of_nodes(facts, |node| &node.seals)?;
    let all = || nodes.iter().flat_map(|(_, node)| &node.seals);
    let is_configured = |seal: &AutoSeal| seal.state != AutoSealState::NotConfigured;
    let why = "after a restart the node waits for key holders";
    for (id, node) in &nodes {
        for seal in &node.seals {
            let state = match seal.state {
                AutoSealState::Works => continue,
                // Each node may have a seal of its own, as with TPMs.
                AutoSealState::NotConfigured if node.seals.iter().any(is_configured) => continue,
                AutoSealState::NotConfigured => "not configured on this node",
                AutoSealState::NotAdded => "not added to the cluster",
                AutoSealState::Fails => "fails",
            };
            let fix = match seal.state {
                AutoSealState::NotAdded => format!(
                    "holdfast operator auto-unseal add {}, with --addr of this node; if it was removed on purpose, delete its [[seal]] section instead",
                    seal.name
                ),
                _ => "holdfast operator auto-unseal list".to_owned(),
            };
            let error = seal.error.as_ref().map(|error| format!(" ({error})")).unwrap_or_default();
            checked.add(
                Weight::Serious,
                format!("Automatic seal {} on node {id}: {state}{error}", seal.name),
                why,
                fix,
            );
        }
    }
    for name in all().map(|seal| &seal.name).collect::<BTreeSet<_>>() {
        if nodes.len() == facts.members.as_ref()?.len()
            && !all().any(|seal| seal.name == *name && is_configured(seal))
        {
            let (what, why) = (
                format!("No node has the automatic seal {name}"),
                "its key still opens the cluster's data",
            );
            checked.add(
                Weight::Advice,
                what,
                why,
                format!("holdfast operator auto-unseal remove {name}"),
            );
        }
    }
    if all().next().is_some() && all().all(|seal| seal.kind == "key-file") {
        checked.add(
            Weight::Advice,
            "The only automatic seal is a key file",
            "whoever copies a node's disk with the file reads everything",
            "holdfast operator auto-unseal add NAME, for a KMS, an HSM, a TPM or another cluster",
        );
    }
    Ok(())
}

pub(crate) fn encryption(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let members = facts.members.as_ref()?;
    let plain: Vec<String> = members
        .iter()
        .filter(|member| member.api_address.starts_with("http://"))
        .map(|member| member.node_id.to_string())
        .collect();
    if !plain.is_empty() {
        checked.add(
            Weight::Serious,
            format!("Clients use plain HTTP (nodes: {})", plain.join(", ")),
            "tokens and secrets are readable on the way",
            "set `tls` in [api] of holdfast.toml; holdfast cluster certs --host NAME makes certificates",
        );
    }
    Ok(())
}

pub(crate) fn certificates(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let mut ca_days = Vec::new();
    for (id, own) in checked.of_nodes(facts, |node| &node.own)? {
        if let Some(expires) =
            checked.reported(id, "when the CA expires", own.ca_certificate_expires.as_ref())
        {
            ca_days.push(-facts.age_s(expires)? / DAY_S);
        }
        if own.distrusts_stored_ca == Some(true) {
            checked.add(
                Weight::Advice,
                format!("Node {id} does not trust the CA whose key the cluster has"),
                "it refuses invited nodes, and certificates cannot be renewed",
                "name the key of the present CA in peer.ca_key_file of one node, and restart it",
            );
        }
        let peer = checked.reported(
            id,
            "when its certificate expires",
            own.peer_certificate_expires.as_ref(),
        );
        // With plain HTTP there is none.
        let api = own.api_certificate_expires.as_ref();
        for (expires, whom, why) in [
            (peer, "other nodes", "the others will refuse the node"),
            (api, "clients", "clients will refuse the node"),
        ] {
            let Some(expires) = expires else { continue };
            let days = -facts.age_s(expires)? / DAY_S;
            let weight = if days < 7 { Weight::Serious } else { Weight::Advice };
            if days < 21 {
                let what = format!("The certificate of node {id} for {whom} ends in {days} days");
                let fix = "write new certificate files; the node uses them without a restart";
                checked.add(weight, what, why, fix);
            }
        }
    }
    if let Some(days @ ..=CA_ADVICE_DAYS) = ca_days.into_iter().min() {
        checked.add(
            if days < CA_SERIOUS_DAYS { Weight::Serious } else { Weight::Advice },
            format!("The cluster CA expires in {days} days"),
            "clients will refuse every node",
            "move to a new CA, as docs/operations/tls.md describes",
        );
    }
    Ok(())
}

/// Metrics that were read within this time are scraped.
const SCRAPED_S: i64 = 10 * 60;

pub(crate) fn monitoring(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let mut silent = Vec::new();
    for (id, own) in checked.of_nodes(facts, |node| &node.own)? {
        let age_s = own.metrics_read_time.as_ref().map(|read| facts.age_s(read));
        if age_s.transpose()?.is_none_or(|age_s| age_s > SCRAPED_S) {
            silent.push(id.to_string());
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
    Ok(())
}

pub(crate) fn clocks(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let members = facts.members.as_ref()?;
    for member in members {
        let (id, skew_ms) = (member.node_id, clock_error_ms(members, member));
        if !answers(member) {
            checked.skip_node(id, SILENT);
            continue;
        }
        let off_ms = skew_ms.unsigned_abs();
        if off_ms < CLOCK_ADVICE_MS {
            continue;
        }
        let weight = if off_ms < CLOCK_SERIOUS_MS { Weight::Advice } else { Weight::Serious };
        checked.add(
            weight,
            format!("The clock of node {id} is {skew_ms} ms off"),
            "tokens and leases may end at the wrong time, and from 5 s the node cannot lead",
            "chronyc makestep, on this node",
        );
    }
    let nodes = checked.of_nodes(facts, |node| &node.own)?.into_iter();
    let times: Vec<_> = nodes
        .filter_map(|(id, own)| {
            let gaps = own.cluster_time_ahead_ms.zip(own.cluster_time_behind_ms);
            checked.reported(id, "the cluster's time", gaps.zip(own.unconfirmed_jump_ms))
        })
        .collect();
    let ahead_ms = times.iter().map(|((ahead_ms, _), _)| *ahead_ms).min();
    let behind_ms = times.iter().map(|((_, behind_ms), _)| *behind_ms).min();
    for (gap_ms, side) in [(ahead_ms, "ahead of"), (behind_ms, "behind")] {
        if let Some(gap_ms @ DATE_GAP_MS..) = gap_ms {
            checked.add(
                Weight::Serious,
                format!("The cluster's time is {} s {side} the nodes' clocks", gap_ms / 1000),
                "certificates, identity tokens, TOTP, and logins with a JWT or certificate are refused",
                "correct the clocks; dates follow within a minute once there is a leader and all nodes are upgraded",
            );
        }
    }
    if let Some((_, jump_ms)) = times.iter().find(|(_, jump_ms)| *jump_ms != 0) {
        checked.add(
            Weight::Advice,
            format!("The cluster's date jumped by {:+.1} days, through a long shutdown or a change of the clocks", *jump_ms as f64 / 86_400_000.0),
            "tidy and the deletion of earlier snapshots wait for up to seven days",
            "if the clocks are right: holdfast write -f sys/clock/confirm",
        );
    }
    faults(facts, checked, "clocks")
}

pub(crate) fn read_leases(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let members = facts.members.as_ref()?;
    let mut unmatched = BTreeSet::new();
    for (id, own) in checked.of_nodes(facts, |node| &node.own)? {
        if checked.reported(id, "whether it uses read leases", own.read_leases) != Some(true) {
            continue;
        }
        let why = "its linearizable reads wait for the leader";
        let format = own.data_format;
        if format < READ_LEASES_FORMAT {
            let what = format!(
                "Read leases need data format {READ_LEASES_FORMAT}, and the cluster has {format}"
            );
            let fix = "upgrade all members, and start or remove those that do not answer";
            checked.add(Weight::Advice, what, "no lease is granted", fix);
            break;
        }
        let ids = own.read_lease_holders.as_deref().unwrap_or_default();
        let regions = own.read_lease_regions.as_deref().unwrap_or_default();
        let unknown_ids = ids.iter().filter(|id| members.iter().all(|one| one.node_id != **id));
        unmatched.extend(unknown_ids.map(u64::to_string));
        let unknown_regions =
            regions.iter().filter(|name| members.iter().all(|one| one.region != **name));
        unmatched.extend(unknown_regions.map(|name| format!("{name:?}")));
        let is_chosen = ids.contains(&id)
            || members.iter().any(|one| one.node_id == id && regions.contains(&one.region))
            || (ids.is_empty() && regions.is_empty());
        if is_chosen && !own.read_lease {
            let what = format!("Node {id} holds no read lease");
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
    Ok(())
}

pub(crate) fn versions(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let mut versions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (id, health) in checked.of_nodes(facts, |node| &node.health)? {
        versions.entry(&health.version).or_default().push(id.to_string());
    }
    if versions.len() > 1 {
        let shown: Vec<String> = versions
            .iter()
            .map(|(version, nodes)| {
                let nodes = nodes.join(", ");
                format!("{version} (nodes: {nodes})")
            })
            .collect();
        checked.add(
            Weight::Advice,
            format!("The nodes run different versions: {}", shown.join("; ")),
            "new features wait until all nodes have them",
            "install the newest version on all nodes, one after the other",
        );
    }
    Ok(())
}

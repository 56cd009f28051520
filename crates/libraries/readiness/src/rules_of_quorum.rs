//! Checks of what the cluster survives.

use crate::facts::{Fact, Facts};
use crate::health::{ClusterHealth, NodeFault};
use crate::majority;
use crate::report::{Checked, Weight};
use holdfast_wire::HaMember;
use std::collections::BTreeMap;

/// The check that reports a fault of a member.
const fn check_of(fault: NodeFault) -> &'static str {
    match fault {
        NodeFault::DiskStalled | NodeFault::DiskFull => "disks",
        NodeFault::ClockWrong => "clocks",
        NodeFault::AuditFailing => "audit",
        NodeFault::Unreachable | NodeFault::Quarantined | NodeFault::Behind | NodeFault::Sealed => {
            "nodes"
        }
    }
}

/// Adds the members' faults and own reports that belong to a check. `nodes` gets all kinds that no other check has.
pub(crate) fn faults(facts: &Facts, checked: &mut Checked, check: &str) -> Fact<()> {
    let members = facts.members.as_ref()?;
    let health = ClusterHealth::of(members);
    for (member, node) in members.iter().zip(facts.nodes.as_ref()?) {
        let (id, why) = (node.id, "it may fail requests, and cannot replace another node");
        let mut reports = Vec::new();
        match &node.health {
            Ok(own) if own.troubles.is_none() => {
                reports.extend(own.trouble.as_deref().filter(|_| check == "nodes"))
            }
            Ok(own) => {
                let is_own = |kind: &str| match kind {
                    "disk" | "disk_stall" | "full_disks" | "damage" => check == "disks",
                    "clock" => check == "clocks",
                    "audit" => check == "audit",
                    "plugin" => false,
                    _ => check == "nodes",
                };
                let troubles = own.troubles.iter().flatten();
                for (_, text) in
                    troubles.clone().filter(|(kind, _)| *kind == "plugin" && check == "nodes")
                {
                    checked.add(
                        if member.voter { Weight::Serious } else { Weight::Advice },
                        format!("Node {id} reports: {text}"),
                        "the plugin's mounts do not serve while this node leads",
                        "install the registered file on this node",
                    );
                }
                reports.extend(
                    troubles.filter(|(kind, _)| is_own(kind)).map(|(_, text)| text.as_str()),
                );
            }
            Err(why) => checked.skip_node(id, why),
        }
        let Some(fault) = health.fault(member).filter(|fault| check_of(*fault) == check) else {
            for text in reports {
                checked.add(
                    Weight::Serious,
                    format!("Node {id} reports: {text}"),
                    why,
                    "see the log of this node",
                );
            }
            continue;
        };
        let details: String = reports.iter().map(|text| format!(" ({text})")).collect();
        let fix = match fault {
            // Without a majority nothing can be replaced.
            NodeFault::Unreachable if majority::lost(members).is_some() => "start it".to_owned(),
            fault => fault.remedy(id),
        };
        checked.add(Weight::Serious, format!("Node {id} {fault}{details}"), why, fix);
    }
    Ok(())
}

pub(crate) fn nodes(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    faults(facts, checked, "nodes")?;
    let health = ClusterHealth::of(facts.members.as_ref()?);
    for (one, other) in health.broken_links() {
        checked.add(
            Weight::Serious,
            format!("Nodes {one} and {other} cannot reach each other"),
            "neither can follow the other after a failover",
            "allow UDP between their peer addresses, in both directions",
        );
    }
    for (one, other) in health.unreported_links() {
        checked.skip(format!("nodes {one} and {other} do not report their link"));
    }
    Ok(())
}

pub(crate) fn voters(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let members = facts.members.as_ref()?;
    if let Some(lost) = majority::lost(members) {
        checked.add(Weight::Serious, lost.what, "nothing can be written", lost.fix);
        return Ok(());
    }
    let count = members.iter().filter(|member| member.voter).count();
    if count < 3 {
        let mut troubles = (facts.nodes.as_ref()?.iter())
            .filter_map(|node| node.health.as_ref().ok()?.troubles.as_ref());
        let fix = match troubles.any(|troubles| troubles.contains_key("damage")) {
            true => {
                "add no voter while the data is damaged; see docs/operations/disaster-recovery.md#damaged-data"
            }
            false => "holdfast cluster invite, until there are three",
        };
        let what = format!("Only {count} of the nodes can vote");
        checked.add(Weight::Serious, what, "the loss of one stops the cluster", fix);
        return Ok(());
    }
    let health = ClusterHealth::of(members);
    let needed = |one: &HaMember| Some((one.node_id, health.without(&[one.node_id]).reason?));
    if let Some((id, reason)) = members.iter().find_map(needed) {
        checked.add(
            Weight::Serious,
            format!("The failure tolerance is 0. Without node {id}, {reason}"),
            "one failure or restart stops the cluster",
            "repair that first; holdfast operator members shows which nodes can be stopped",
        );
    }
    if count % 2 == 0 {
        checked.add(
            Weight::Advice,
            format!("{count} nodes vote"),
            "they tolerate no more failures than one node less",
            "holdfast cluster invite for one more, or holdfast operator members demote NODE",
        );
    }
    Ok(())
}

pub(crate) fn places(facts: &Facts, checked: &mut Checked) -> Fact<()> {
    let voters: Vec<_> = facts.members.as_ref()?.iter().filter(|one| one.voter).collect();
    let has_regions = voters.iter().any(|one| one.region != voters[0].region);
    let mut places = BTreeMap::<_, usize>::new();
    for one in &voters {
        let zone = if has_regions { "" } else { &one.redundancy_zone };
        *places.entry((one.region.as_str(), zone)).or_default() += 1;
    }
    // The check of the voters reports a single one.
    places.retain(|_, count| voters.len() > 1 && *count * 2 >= voters.len());
    for ((region, zone), count) in places {
        let some = match voters.len() {
            all if all == count => "All nodes".to_owned(),
            all => format!("{count} of {all} voters"),
        };
        let what = match (region, zone) {
            ("", "") => format!("{some} lack a region and a zone"),
            (region, "") if has_regions => format!("{some} are in region {region}"),
            (region, "") => format!("{some} are in region {region}, without zones"),
            ("", zone) => format!("{some} are in zone {zone}"),
            (region, zone) => format!("{some} are in region {region}, zone {zone}"),
        };
        let is_pod = |one: &&HaMember| one.api_address.contains(".svc:");
        let fix = if region.is_empty() && voters.iter().all(is_pod) {
            "spread the pods over zones, which Holdfast does not see; if they are, ignore this"
        } else if region.is_empty() {
            "add --region NAME to SERVER_FLAGS in /etc/holdfast/holdfast.env on each node, then systemctl restart holdfast"
        } else {
            "holdfast cluster invite, for a machine elsewhere: add --region NAME to the printed command"
        };
        checked.add(
            Weight::Advice,
            what,
            "one failure of power or network there costs the quorum",
            fix,
        );
    }
    Ok(())
}

//! Whether enough voting nodes answer for the cluster to have a leader.

use holdfast_wire::{HaMember, HaStatus};

/// A node that was not heard of for this long does not answer. It is less than the health model waits, because
/// this explains a request that has just failed.
const SILENT_MS: u64 = 3_000;

/// A majority does not answer.
#[derive(Debug)]
pub struct Lost {
    /// How many nodes answer.
    pub what: String,
    /// What to do.
    pub fix: String,
}

/// What to do, if a response of `sys/ha-status` shows that no majority answers.
#[must_use]
pub fn explain(status: &serde_json::Value) -> Option<String> {
    let lost = lost(&crate::parse::<HaStatus>("", status).ok()?.nodes)?;
    Some(format!("{}. {}", lost.what, lost.fix))
}

/// Whether too few voting nodes answer. `members` is the list of `sys/ha-status`.
#[must_use]
pub fn lost(members: &[HaMember]) -> Option<Lost> {
    let voters = members.iter().filter(|member| member.voter);
    let answers = |member: &&HaMember| member.last_contact_ms.is_some_and(|ms| ms < SILENT_MS);
    let (left, silent): (Vec<_>, Vec<_>) = voters.partition(answers);
    let count = left.len() + silent.len();
    let missing = (count / 2 + 1).saturating_sub(left.len());
    if count == 0 || missing == 0 {
        return None;
    }
    let silent: Vec<String> = silent.iter().map(|member| member.node_id.to_string()).collect();
    let start = match missing {
        1 => format!("Start node {}.", silent.join(" or ")),
        all if all == silent.len() => format!("Start the nodes {}.", silent.join(" and ")),
        some => format!("Start {some} of the nodes {}.", silent.join(", ")),
    };
    let answer = if left.len() == 1 { "answers" } else { "answer" };
    Some(Lost {
        what: format!("No majority: {} of {count} voting nodes {answer}", left.len()),
        fix: format!("{start} If they are gone for good: `holdfast operator recover --dry-run`."),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes with a vote, from 3. `None` was never heard of.
    fn voters(contacts_ms: &[Option<u64>]) -> Vec<HaMember> {
        let voter = |(node_id, ms): (u64, &Option<u64>)| HaMember {
            node_id,
            last_contact_ms: *ms,
            ..crate::health::tests::voters(1).remove(0)
        };
        (3..).zip(contacts_ms).map(voter).collect()
    }

    #[test]
    fn missing_nodes_are_named_if_they_are_needed() {
        let (up, down) = (Some(900), Some(60_000));
        assert!(lost(&[]).is_none());
        assert!(lost(&voters(&[up, up, down])).is_none());
        for (contacts, what, fix) in [
            (&[up, down, None][..], "1 of 3 voting nodes answers", "Start node 4 or 5."),
            (&[up, down][..], "1 of 2 voting nodes answers", "Start node 4."),
            (&[up, down, down, down][..], "1 of 4", "Start 2 of the nodes 4, 5, 6."),
            (&[down, down][..], "0 of 2 voting nodes answer", "Start the nodes 3 and 4."),
        ] {
            let mut members = voters(contacts);
            members.push(HaMember { voter: false, ..voters(&[up]).remove(0) });
            let lost = lost(&members).unwrap();
            assert!(lost.what.contains(what) && lost.fix.starts_with(fix), "{lost:?}");
        }
    }
}

//! What the dashboard shows: numbers per node, and alarms.

use super::facts::{Facts, Node};
use super::samples::Samples;
use serde::Serialize;
use std::time::{SystemTime, UNIX_EPOCH};

const DAY_S: f64 = 24.0 * 60.0 * 60.0;
/// When the end of a certificate becomes an alarm.
const CERTIFICATE_DAYS: f64 = 14.0;
/// Outcomes that are the cluster's fault.
const FAILURES: [&str; 3] = ["unavailable", "internal", "sealed"];

/// Everything on the dashboard.
#[derive(Debug, Default, Serialize)]
pub(super) struct Board {
    pub(super) cluster: String,
    /// The name of the node that leads.
    pub(super) leader: Option<String>,
    /// Nodes that answer requests.
    pub(super) serving: usize,
    pub(super) requests_per_s: Option<f64>,
    pub(super) failures_per_s: Option<f64>,
    pub(super) nodes: Vec<Row>,
    pub(super) alarms: Vec<String>,
    /// What could not be read.
    pub(super) missing: Vec<String>,
}

/// One node.
#[derive(Debug, Default, Serialize)]
pub(super) struct Row {
    pub(super) node: String,
    pub(super) region: String,
    pub(super) role: &'static str,
    pub(super) state: &'static str,
    /// Log entries that it lacks.
    pub(super) lag: Option<u64>,
    pub(super) requests_per_s: Option<f64>,
    /// 99 of 100 reads of secrets took less.
    pub(super) read_ms: Option<f64>,
    /// The same for writes.
    pub(super) write_ms: Option<f64>,
    pub(super) disk_free_percent: Option<f64>,
    pub(super) memory_mib: Option<f64>,
    pub(super) version: String,
    pub(super) address: String,
}

impl Board {
    /// Rates are those since an earlier time.
    pub(super) fn new(before: Option<&Facts>, now: &Facts) -> Self {
        let newest = now.nodes.iter().filter_map(|node| node.last_index).max();
        let seconds = before.map(|before| (now.at - before.at).as_secs_f64());
        let mut board = Self {
            cluster: now.cluster.clone(),
            missing: now.missing.iter().cloned().collect(),
            ..Self::default()
        };
        for node in &now.nodes {
            let earlier = before.and_then(|before| {
                before.nodes.iter().find(|one| one.name == node.name)?.samples.as_ref()
            });
            let window = earlier.zip(node.samples.as_ref()).zip(seconds);
            let mut row = Row::new(node, newest);
            if let Some(((earlier, samples), seconds)) = window.filter(|(_, s)| *s > 0.0) {
                row.add_rates(earlier, samples, seconds);
                let failures = rate(earlier, samples, seconds, &FAILURES);
                *board.failures_per_s.get_or_insert(0.0) += failures;
                *board.requests_per_s.get_or_insert(0.0) += row.requests_per_s.unwrap_or(0.0);
            }
            if row.role == "leader" {
                board.leader = Some(node.name.clone());
            }
            board.serving += usize::from(row.state == "ok");
            board.alarms.extend(alarms(node, &row, earlier));
            board.nodes.push(row);
        }
        if board.leader.is_none() {
            let text = "No node leads: nothing can be written. See sys/health of each node";
            board.alarms.insert(0, text.to_owned());
        }
        board
    }
}

/// Requests per second with these outcomes, or all without any.
fn rate(before: &Samples, now: &Samples, seconds: f64, outcomes: &[&str]) -> f64 {
    let name = "holdfast_requests_total";
    let total = |samples: &Samples| -> f64 {
        match outcomes {
            [] => samples.sum(name, &[]),
            some => some.iter().map(|outcome| samples.sum(name, &[("outcome", outcome)])).sum(),
        }
    };
    // After a restart, a node counts from zero.
    (total(now) - total(before)).max(0.0) / seconds
}

impl Row {
    fn new(node: &Node, newest: Option<u64>) -> Self {
        let state = match node.fault {
            _ if !node.reachable => "unreachable",
            Some(fault) => fault.label(),
            None => "ok",
        };
        let role = match node {
            _ if node.leads && node.reachable => "leader",
            _ if node.voter => "follower",
            _ => "learner",
        };
        let value = |name: &str| node.samples.as_ref()?.value(name);
        let free = value("holdfast_disk_free_bytes");
        let total = value("holdfast_disk_total_bytes").filter(|total| *total > 0.0);
        let memory = value("process_resident_memory_bytes");
        Self {
            node: node.name.clone(),
            region: node.region.clone(),
            role,
            state,
            lag: newest.zip(node.last_index).map(|(newest, own)| newest - own),
            disk_free_percent: free.zip(total).map(|(free, total)| 100.0 * free / total),
            memory_mib: memory.map(|bytes| bytes / 1024.0 / 1024.0),
            version: node.version.clone(),
            address: node.address.clone(),
            ..Self::default()
        }
    }

    fn add_rates(&mut self, before: &Samples, now: &Samples, seconds: f64) {
        let milliseconds = |class| Some(now.quantile(before, class, 0.99)? * 1000.0);
        self.requests_per_s = Some(rate(before, now, seconds, &[]));
        self.read_ms = milliseconds("fetch");
        self.write_ms = milliseconds("change");
    }
}

fn alarms(node: &Node, row: &Row, before: Option<&Samples>) -> Vec<String> {
    let name = &node.name;
    let mut alarms = Vec::new();
    match (node.fault, name.parse()) {
        _ if !node.reachable => alarms.push(format!("Node {name} does not answer")),
        (Some(fault), Ok(id)) => alarms.push(format!("Node {name} {fault}: {}", fault.remedy(id))),
        (Some(fault), Err(_)) => alarms.push(format!("Node {name} {fault}")),
        (None, _) => {}
    }
    for other in &node.cut_off_from {
        alarms.push(format!("Nodes {name} and {other} cannot reach each other"));
    }
    if !node.trouble.is_empty() {
        alarms.push(format!("Node {name} reports: {}", node.trouble));
    }
    let Some(samples) = &node.samples else {
        return alarms;
    };
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
    let expiries = samples.by("holdfast_certificate_expiry_timestamp_seconds", "certificate");
    for (certificate, at) in expiries {
        let days = (at - now_s) / DAY_S;
        if days < CERTIFICATE_DAYS {
            let text =
                format!("The {certificate} certificate of node {name} ends in {days:.0} days");
            alarms.push(text);
        }
    }
    let failures = |samples: &Samples| samples.sum("holdfast_audit_failures_total", &[]);
    if before.is_some_and(|before| failures(samples) > failures(before)) {
        alarms.push(format!("Node {name} cannot store audit records"));
    }
    // Only the leader knows the rest for certain.
    if row.role != "leader" {
        return alarms;
    }
    if samples.value("holdfast_storing_refused") == Some(1.0) {
        alarms.push("Disks are full: nothing new is stored".to_owned());
    }
    if samples.value("holdfast_scheduled_snapshots_failing") > Some(0.0) {
        alarms.push("Scheduled snapshots fail: holdfast operator snapshot schedule".to_owned());
    }
    let probes = samples.by("holdfast_probe_success", "node");
    let failed = probes.iter().find(|(_, worked)| *worked == 0.0);
    if let Some((on, _)) = failed {
        alarms.push(format!("The last test write did not reach node {on}"));
    }
    alarms
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use holdfast_readiness::health::NodeFault;
    use std::time::{Duration, Instant};

    fn samples(requests: u32, failures: u32) -> Samples {
        Samples::parse(&format!(
            "holdfast_requests_total{{class=\"fetch\",outcome=\"ok\"}} {requests}\n\
             holdfast_requests_total{{class=\"fetch\",outcome=\"unavailable\"}} {failures}\n\
             holdfast_request_seconds_bucket{{le=\"0.01\",class=\"fetch\"}} {requests}\n\
             holdfast_request_seconds_bucket{{le=\"+Inf\",class=\"fetch\"}} {requests}\n\
             holdfast_disk_free_bytes 50\nholdfast_disk_total_bytes 200\n\
             holdfast_probe_success{{node=\"3\",step=\"read\"}} 0\n\
             process_resident_memory_bytes 104857600\n"
        ))
    }

    fn node(id: u32, requests: u32) -> Node {
        Node {
            name: id.to_string(),
            region: "north".to_owned(),
            address: format!("https://10.0.0.{id}:8200"),
            version: "0.1.0".to_owned(),
            voter: true,
            reachable: true,
            last_index: Some(100),
            samples: Some(samples(requests, requests / 10)),
            ..Node::default()
        }
    }

    /// A leader, a sealed follower and one that is down.
    pub(in super::super) fn example() -> Board {
        let mut now = Facts {
            at: Instant::now(),
            cluster: "test".to_owned(),
            nodes: vec![node(1, 300), node(2, 0), node(3, 0)],
            missing: ["latencies: permission denied".to_owned()].into(),
        };
        let before = Facts {
            at: now.at.checked_sub(Duration::from_secs(10)).unwrap(),
            cluster: String::new(),
            nodes: vec![node(1, 100)],
            missing: [].into(),
        };
        now.nodes[0].leads = true;
        now.nodes[1].fault = Some(NodeFault::Sealed);
        now.nodes[1].samples = None;
        now.nodes[2].reachable = false;
        now.nodes[2].last_index = Some(40);
        now.nodes[2].samples = None;
        Board::new(Some(&before), &now)
    }

    #[test]
    fn rates_and_alarms_are_derived() {
        let board = example();
        assert_eq!(board.leader.as_deref(), Some("1"));
        assert_eq!(board.serving, 1);
        assert_eq!(board.requests_per_s, Some(22.0));
        assert_eq!(board.failures_per_s, Some(2.0));
        let first = &board.nodes[0];
        assert_eq!(first.disk_free_percent, Some(25.0));
        assert!(first.read_ms.unwrap() <= 10.0 && first.write_ms.is_none());
        assert_eq!(board.nodes[2].lag, Some(60));
        let has = |text: &str| board.alarms.iter().any(|alarm| alarm.contains(text));
        for text in ["Node 2 is sealed", "Node 3 does not answer", "did not reach node 3"] {
            assert!(has(text), "{text}: {:?}", board.alarms);
        }
        assert!(!has("No node leads"), "{:?}", board.alarms);
    }

    #[test]
    fn missing_leader_is_the_first_alarm() {
        let now = Facts {
            at: Instant::now(),
            cluster: String::new(),
            nodes: vec![node(1, 0)],
            missing: [].into(),
        };
        let board = Board::new(None, &now);
        assert!(board.alarms[0].starts_with("No node leads"));
        assert_eq!(board.requests_per_s, None);
    }
}

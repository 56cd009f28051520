//! Memory, CPU time and open file descriptors of this process, under the names that Prometheus' own
//! libraries use.

use super::sheet::{Labels, Sheet};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::{Registry, Unit};
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

/// Linux shows times to programs in hundredths of a second on all machines.
const TICKS_PER_SECOND: f64 = 100.0;
/// Places of fields in `/proc/self/stat`, counted after the name of the program.
const UTIME: usize = 11;
const STIME: usize = 12;
const STARTED: usize = 19;
const VIRTUAL_BYTES: usize = 20;

pub(super) fn measure() -> Registry {
    let mut sheet = Sheet(Registry::with_prefix("process"));
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The name can contain spaces and brackets.
    let fields: Vec<u64> = stat
        .rsplit_once(") ")
        .into_iter()
        .flat_map(|(_, fields)| fields.split(' '))
        .map(|field| field.trim().parse().unwrap_or(0))
        .collect();
    let field = |at: usize| fields.get(at).copied();
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    sheet.bytes("resident_memory", "Resident memory size", resident_bytes(&status));
    sheet.bytes("virtual_memory", "Virtual memory size", field(VIRTUAL_BYTES));
    let ticks = field(UTIME).unwrap_or(0) + field(STIME).unwrap_or(0);
    sheet.0.register_with_unit(
        "cpu",
        "User and system CPU time",
        Unit::Seconds,
        ConstCounter::new(seconds(ticks)),
    );
    let started = field(STARTED).and_then(started_s);
    sheet.seconds(
        "start_time",
        "Start time of the process, since the Unix epoch",
        started.map(|at| (Labels::new(), at)),
    );
    let files = std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
    sheet.number("open_fds", "Number of open file descriptors", files as u64);
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    sheet.number("max_fds", "Maximum number of open file descriptors", limit.unwrap_or(u64::MAX));
    sheet.0
}

pub(super) fn seconds(ticks: u64) -> f64 {
    ticks as f64 / TICKS_PER_SECOND
}

fn resident_bytes(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kib: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib * 1024)
}

/// When the process started. Computed once, so that adjustments of the clock do not look like a restart.
fn started_s(ticks_after_boot: u64) -> Option<f64> {
    static STARTED_S: OnceLock<Option<f64>> = OnceLock::new();
    *STARTED_S.get_or_init(|| {
        let uptime = std::fs::read_to_string("/proc/uptime").ok()?;
        let uptime_s: f64 = uptime.split(' ').next()?.parse().ok()?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
        Some((now.as_secs_f64() - uptime_s + seconds(ticks_after_boot)).round())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::encoding::text::encode;

    #[test]
    fn own_process_is_measured() {
        let mut text = String::new();
        encode(&mut text, &measure()).unwrap();
        for name in ["resident_memory_bytes", "open_fds", "start_time_seconds"] {
            let start = format!("process_{name}");
            let line = text.lines().find(|line| line.starts_with(&start)).unwrap();
            let (_, value) = line.rsplit_once(' ').unwrap();
            assert!(value.parse::<f64>().unwrap() > 0.0, "{name}: {value}");
        }
        assert!(text.contains("process_cpu_seconds_total "), "{text}");
    }
}

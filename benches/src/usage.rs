//! What the nodes of a system, the load generator and the machine use, from Linux's counters.

use std::fs::read_to_string;
use std::path::PathBuf;

/// Columns of `/sys/block/*/stat`.
const SECTORS_WRITTEN: usize = 6;
const FLUSHES: usize = 15;

/// Counters at one moment, or their increase for one request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// Processor time of all nodes, in microseconds.
    pub(crate) cpu_us: f64,
    /// Processor time of the load generator, in microseconds.
    pub(crate) generator_us: f64,
    /// Bytes that the machine's disks received. The counters of processes would charge a whole folio for a small write.
    pub(crate) written_bytes: f64,
    /// Cache flushes of the machine's disks. Concurrent syncs can share one.
    pub(crate) flushes: f64,
}

impl Usage {
    /// The counters now. Those that this machine lacks are 0.
    pub(crate) fn now(nodes: &[u32]) -> Self {
        Self {
            cpu_us: nodes.iter().copied().filter_map(cpu_us).sum(),
            generator_us: cpu_us(std::process::id()).unwrap_or(0.0),
            written_bytes: disk_counter(SECTORS_WRITTEN) * 512.0,
            flushes: disk_counter(FLUSHES),
        }
    }

    /// The increase since `before`, for each of these requests.
    pub(crate) fn per_request(self, before: Self, requests: f64) -> Self {
        let each = |count: fn(&Self) -> f64| (count(&self) - count(&before)) / requests.max(1.0);
        Self {
            cpu_us: each(|usage| usage.cpu_us),
            generator_us: each(|usage| usage.generator_us),
            written_bytes: each(|usage| usage.written_bytes),
            flushes: each(|usage| usage.flushes),
        }
    }
}

fn cpu_us(process: u32) -> Option<f64> {
    let stat = read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The second field is the name, which may contain spaces.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let (user, system): (f64, f64) = (fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
    // Linux counts in hundredths of a second on all platforms.
    Some((user + system) * 1e4)
}

/// Only of real devices, because one that is stacked on another counts the same requests.
fn disk_counter(column: usize) -> f64 {
    let disks = std::fs::read_dir("/sys/block").into_iter().flatten().flatten();
    let real = disks.map(|disk| disk.path()).filter(|disk| disk.join("device").exists());
    let count = |disk: PathBuf| -> Option<f64> {
        read_to_string(disk.join("stat")).ok()?.split_whitespace().nth(column)?.parse().ok()
    };
    real.filter_map(count).sum()
}

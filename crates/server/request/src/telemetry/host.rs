//! The machine of a node, for `sys/host-info`. What the system does not tell is null.

use super::process::seconds;
use holdfast_types::{Date, rfc3339_sortable};
use serde_json::{Value as Json, json};
use std::path::Path;

/// The columns of a processor's line in `/proc/stat`.
const TIMES: [&str; 10] =
    ["user", "nice", "system", "idle", "iowait", "irq", "softirq", "steal", "guest", "guestNice"];

/// Blocks while it reads files.
pub(crate) fn shown(data_directory: &Path, now_ms: u64) -> Json {
    let stat = read("/proc/stat");
    let processors = read("/proc/cpuinfo");
    let processors = processors.split("\n\n").filter_map(processor);
    json!({
        "cpu": processors.collect::<Vec<_>>(),
        "cpu_times": stat.lines().filter_map(times).collect::<Vec<_>>(),
        "disk": Vec::from_iter(disk(data_directory)),
        "host": host(&stat, now_ms),
        "memory": memory(&read("/proc/meminfo")),
        "timestamp": rfc3339_sortable(Date::from_unix_ms(now_ms)),
    })
}

fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// The value in a text whose lines are names and values.
fn value<'a>(text: &'a str, name: &str, separator: char) -> Option<&'a str> {
    let mut pairs = text.lines().filter_map(|line| line.split_once(separator));
    let (_, value) = pairs.find(|(key, _)| key.trim() == name)?;
    Some(value.trim().trim_matches('"'))
}

fn percent(part: u64, whole: u64) -> f64 {
    100.0 * part as f64 / whole.max(1) as f64
}

fn processor(text: &str) -> Option<Json> {
    let field = |name| value(text, name, ':');
    Some(json!({
        "cpu": field("processor")?.parse::<u32>().ok(),
        "vendorId": field("vendor_id"),
        "family": field("cpu family"),
        "model": field("model"),
        "physicalId": field("physical id"),
        "coreId": field("core id"),
        "cores": 1,
        "modelName": field("model name"),
        "mhz": field("cpu MHz").and_then(|text| text.parse::<f64>().ok()),
        "flags": field("flags").map(|flags| flags.split(' ').collect::<Vec<_>>()),
        "microcode": field("microcode"),
    }))
}

fn times(line: &str) -> Option<Json> {
    let mut words = line.split_whitespace();
    // The line `cpu` is the sum of the others.
    let name = words.next().filter(|name| name.starts_with("cpu") && *name != "cpu")?;
    let mut shown = json!({ "cpu": name });
    for (column, ticks) in TIMES.into_iter().zip(words) {
        shown[column] = ticks.parse().ok().map(seconds).into();
    }
    Some(shown)
}

fn disk(path: &Path) -> Option<Json> {
    let found = rustix::fs::statvfs(path).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
    let used = bytes(found.f_blocks.saturating_sub(found.f_bfree));
    let free = bytes(found.f_bavail);
    let inodes = found.f_files.saturating_sub(found.f_ffree);
    Some(json!({
        "path": path.to_string_lossy(),
        "total": bytes(found.f_blocks),
        "free": free,
        "used": used,
        "usedPercent": percent(used, used.saturating_add(free)),
        "inodesTotal": found.f_files,
        "inodesUsed": inodes,
        "inodesFree": found.f_ffree,
        "inodesUsedPercent": percent(inodes, found.f_files),
    }))
}

fn host(stat: &str, now_ms: u64) -> Json {
    let booted_s = value(stat, "btime", ' ').and_then(|text| text.parse::<u64>().ok());
    let release = read("/etc/os-release");
    json!({
        "hostname": read("/proc/sys/kernel/hostname").trim(),
        "uptime": booted_s.map(|booted_s| (now_ms / 1000).saturating_sub(booted_s)),
        "bootTime": booted_s,
        "os": std::env::consts::OS,
        "platform": value(&release, "ID", '='),
        "platformVersion": value(&release, "VERSION_ID", '='),
        "kernelVersion": read("/proc/sys/kernel/osrelease").trim(),
        "kernelArch": std::env::consts::ARCH,
    })
}

fn memory(text: &str) -> Json {
    let bytes = |name| {
        let kib = value(text, name, ':')?.strip_suffix(" kB")?;
        Some(kib.parse::<u64>().ok()? * 1024)
    };
    let total = bytes("MemTotal").unwrap_or(0);
    let used = total.saturating_sub(bytes("MemAvailable").unwrap_or(total));
    json!({
        "total": total,
        "available": bytes("MemAvailable"),
        "used": used,
        "usedPercent": percent(used, total),
        "free": bytes("MemFree"),
        "buffers": bytes("Buffers"),
        "cached": bytes("Cached"),
        "swaptotal": bytes("SwapTotal"),
        "swapfree": bytes("SwapFree"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_the_kernel_are_converted() {
        let shown = memory("MemTotal:  8 kB\nMemFree: 1 kB\nMemAvailable: 2 kB\n");
        assert_eq!(shown["used"], 6 * 1024);
        assert_eq!(shown["usedPercent"], 75.0);
        assert_eq!(times("cpu  1 2 3"), None);
        let expected = json!({ "cpu": "cpu0", "user": 1.5, "nice": 0.0 });
        assert_eq!(times("cpu0 150 0"), Some(expected));
        let shown = processor("processor\t: 3\nmodel name\t: A\nmodel\t: 1").unwrap();
        assert_eq!((&shown["cpu"], &shown["model"]), (&json!(3), &json!("1")));
        assert!(disk(Path::new(".")).unwrap()["total"].as_u64() > Some(0));
    }
}

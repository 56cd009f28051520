//! Syslog messages as RFC 5424 defines them.

const FACILITIES: [&str; 24] = [
    "KERN", "USER", "MAIL", "DAEMON", "AUTH", "SYSLOG", "LPR", "NEWS", "UUCP", "CRON", "AUTHPRIV",
    "FTP", "NTP", "SECURITY", "CONSOLE", "CLOCK", "LOCAL0", "LOCAL1", "LOCAL2", "LOCAL3", "LOCAL4",
    "LOCAL5", "LOCAL6", "LOCAL7",
];
/// Severity `informational`.
const SEVERITY: u8 = 6;

/// The number of a facility. By default `AUTH`, as in Vault.
pub(crate) fn facility(name: &str) -> Option<u8> {
    let name = if name.is_empty() { "AUTH" } else { name };
    let found = FACILITIES.iter().position(|known| known.eq_ignore_ascii_case(name))?;
    u8::try_from(found).ok()
}

/// A message with a record, which begins with its time. The record is ASCII or valid UTF-8 without control characters.
pub(crate) fn message(facility: u8, host: &str, tag: &str, record: &[u8]) -> Vec<u8> {
    let time = record
        .strip_prefix(br#"{"time":""#)
        .and_then(|rest| rest.split(|byte| *byte == b'"').next())
        .and_then(|time| std::str::from_utf8(time).ok());
    let priority = u16::from(facility) * 8 + u16::from(SEVERITY);
    let process = std::process::id();
    let time = time.filter(|time| !time.is_empty()).unwrap_or("-");
    let mut message = format!("<{priority}>1 {time} {host} {tag} {process} audit - ").into_bytes();
    message.extend_from_slice(record);
    message
}

/// Adds the length in front, so that a stream of messages can be split (RFC 6587, RFC 5425).
pub(crate) fn counted(message: &[u8]) -> Vec<u8> {
    let mut frame = format!("{} ", message.len()).into_bytes();
    frame.extend_from_slice(message);
    frame
}

/// The name of this machine.
pub(crate) fn host() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = name.trim();
    let valid = !name.is_empty() && name.len() < 256 && name.bytes().all(|b| b.is_ascii_graphic());
    if valid { name } else { "-" }.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_has_all_fields_of_the_standard() {
        let record = br#"{"time":"2026-01-02T03:04:05Z","type":"request"}"#;
        let message = message(facility("local0").unwrap(), "node-1", "holdfast", record);
        let text = String::from_utf8(message.clone()).unwrap();
        let fields: Vec<&str> = text.splitn(8, ' ').collect();
        let process = std::process::id().to_string();
        let expected =
            ["<134>1", "2026-01-02T03:04:05Z", "node-1", "holdfast", &process, "audit", "-"];
        assert_eq!(fields[..7], expected);
        assert_eq!(fields[7].as_bytes(), record);
        let frame = counted(&message);
        assert!(frame.starts_with(format!("{} <134>1 ", message.len()).as_bytes()));
        assert_eq!(facility(""), Some(4));
        assert_eq!(facility("x"), None);
    }
}

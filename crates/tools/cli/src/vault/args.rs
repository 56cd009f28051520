//! Translates a command line in the syntax of Go's `flag` package into one that clap parses.

use clap::{Arg, Command};
use std::ffi::OsString;

/// Vault's flags that have another name here.
const RENAMED: [(&str, &str); 6] = [
    ("ns", "namespace"),
    ("header", "request-header"),
    ("dev-root-token-id", "root-token"),
    ("dev-listen-address", "listen"),
    ("dev-tls", "tls"),
    ("dev-skip-init", "sealed"),
];
/// Boolean flags whose value `false` has an effect, with the flag that has this effect.
const NEGATED: [(&str, &str); 2] =
    [("renewable", "--no-renew"), ("tls-skip-verify", "--no-skip-verify")];
/// Boolean flags of `server` that ask for what happens anyway, or for something that Holdfast does not have.
const WITHOUT_EFFECT: [&str; 5] =
    ["dev", "dev-ha", "dev-transactional", "dev-plugin-init", "exit-on-core-shutdown"];
/// Each of these flags makes `server` a development server.
const DEV_MODES: [&str; 5] = ["dev", "dev-tls", "dev-ha", "dev-kv-v1", "dev-no-kv"];
/// Flags for which an empty value means the default. Scripts pass variables that may be empty.
const EMPTY_IS_DEFAULT: [&str; 9] =
    ["address", "ca-cert", "ca-path", "field", "format", "mode", "mount", "path", "role"];

/// Gives each flag two dashes and its value after `=`. `root` says which flags take a value.
pub(crate) fn translated(root: &Command, mut args: Vec<OsString>) -> Vec<OsString> {
    let mut flags = args.iter().filter_map(|arg| flag(arg.to_str()?));
    let is_dev = flags.any(|(name, value)| {
        DEV_MODES.contains(&name) && value.is_none_or(|value| boolean(value) == Some(true))
    });
    if let Some(first) = args.get_mut(1) {
        match first.to_str() {
            Some("-v" | "-version" | "--version") => *first = "version".into(),
            Some("server") if is_dev => *first = "dev".into(),
            _ => {}
        }
    }
    let mut args = args.into_iter();
    let mut line: Vec<OsString> = args.next().into_iter().collect();
    let mut command = root;
    // In Vault, `-accessor` says what the first argument is. Here the accessor is its value.
    let mut awaits_accessor = false;
    while let Some(arg) = args.next() {
        let text = arg.to_str().unwrap_or_default();
        if text == "--" {
            line.push(arg);
            line.extend(args);
            break;
        }
        let Some((name, value)) = flag(text) else {
            command = command.find_subcommand(text).unwrap_or(command);
            if std::mem::take(&mut awaits_accessor) {
                line.push("--accessor".into());
            }
            line.push(arg);
            continue;
        };
        let switch = value.map_or(Some(true), boolean);
        let negated = NEGATED.iter().find(|(flag, _)| *flag == name);
        match (switch, negated) {
            (Some(false), Some((_, opposite))) => line.push(opposite.into()),
            (Some(_), _) if is_without_effect(command, name) => {}
            (Some(on), _) if name == "accessor" => awaits_accessor = on,
            _ => match declared(root, command, name) {
                Some(declared) => {
                    let long = format!("--{}", declared.get_long().unwrap_or(name));
                    match written(declared, name, value, &mut args) {
                        Some(flag) => line.push(flag),
                        // Without its path, a partial restore would replace the whole state.
                        None if name == "path" && command.get_name() == "restore" => {
                            line.push("--path=".into())
                        }
                        // The last value of a boolean flag counts.
                        None => line.retain(|earlier| *earlier != *long),
                    }
                }
                None if name.len() == 1 || text.starts_with("--") => line.push(arg),
                None => line.push(format!("-{text}").into()),
            },
        }
    }
    // Without its argument, the command must not apply to the caller's own token.
    line.extend(awaits_accessor.then(|| "--accessor".into()));
    line
}

fn is_without_effect(command: &Command, name: &str) -> bool {
    match name {
        "non-interactive" | "policy-override" => true,
        "renewable" => command.get_name() == "create",
        _ => matches!(command.get_name(), "server" | "dev") && WITHOUT_EFFECT.contains(&name),
    }
}

/// The name and the value of `-name`, `-name=value`, or the same with two dashes.
fn flag(text: &str) -> Option<(&str, Option<&str>)> {
    let text = text.strip_prefix("--").or(text.strip_prefix('-'))?;
    let parts = text.split_once('=');
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        .then(|| parts.map_or((text, None), |(name, value)| (name, Some(value))))
}

fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

fn declared<'a>(root: &'a Command, command: &'a Command, name: &str) -> Option<&'a Arg> {
    let find = |name: &str| {
        let mut flags = command.get_arguments().chain(root.get_arguments());
        flags.find(|flag| {
            flag.get_long() == Some(name)
                || flag.get_all_aliases().unwrap_or_default().contains(&name)
                || flag.get_short().is_some_and(|short| name.chars().eq([short]))
        })
    };
    find(name).or_else(|| find(RENAMED.iter().find(|(old, _)| *old == name)?.1))
}

/// The flag for clap; `None` if it has its default. Takes a missing value from `rest`.
fn written(
    flag: &Arg,
    name: &str,
    value: Option<&str>,
    rest: &mut impl Iterator<Item = OsString>,
) -> Option<OsString> {
    let mut written = OsString::from(format!("--{}", flag.get_long().unwrap_or(name)));
    let is_switch = !flag.get_action().takes_values();
    let is_optional = flag.get_num_args().is_some_and(|count| count.min_values() == 0);
    let value = match value.map_or(Some(true), boolean) {
        Some(on) if is_switch => return on.then_some(written),
        Some(on) if is_optional => Some(on.to_string().into()),
        _ => value.map(OsString::from).or_else(|| rest.next()),
    };
    if let Some(value) = value {
        if value.is_empty() && EMPTY_IS_DEFAULT.contains(&name) {
            return None;
        }
        written.push("=");
        written.push(value);
    }
    Some(written)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dialect::Dialect;
    use crate::server_commands::UNAVAILABLE;

    #[test]
    fn go_flags_become_long_flags() {
        let root = crate::help::command(UNAVAILABLE, Dialect::Vault)
            .mut_subcommand("dev", |dev| dev.arg(Arg::new("id").long("root-token")));
        for (given, expected) in [
            ("kv get -format json -ns=a -field= b", "kv get --format=json --namespace=a b"),
            ("write -f a k=-x -", "write --force a k=-x -"),
            ("write -force=false a", "write a"),
            ("secrets tune -description -a b", "secrets tune --description=-a b"),
            ("kv metadata put -cas-required a", "kv metadata put --cas-required=true a"),
            ("token create -renewable=false -policy=", "token create --no-renew --policy="),
            ("token renew -accessor -i 1h a", "token renew --increment=1h --accessor a"),
            ("token lookup -accessor", "token lookup --accessor"),
            ("status -tls-skip-verify=0 -bogus -h", "status --no-skip-verify --bogus -h"),
            ("server -dev -dev-root-token-id r", "dev --root-token=r"),
            ("server -dev=false", "server"),
            ("run -- ls -all", "run -- ls -all"),
            ("-v", "version"),
            ("write -f -force=false -dev a", "write --dev a"),
            ("operator snapshot restore -path= a", "operator snapshot restore --path= a"),
        ] {
            let args = ["vault"].into_iter().chain(given.split(' '));
            let line = translated(&root, args.map(OsString::from).collect());
            assert_eq!(line[1..].join(" ".as_ref()), expected);
        }
    }
}

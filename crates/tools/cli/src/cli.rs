//! The command line: global flags, exit codes, and support for Vault's single-dash flags.

use crate::cmd::Command;
use crate::dialect::Dialect;
use crate::output::{Output, print_stderr};
use crate::server_commands::ServerCommands;
use crate::vault;
use clap::error::ErrorKind;
use clap::{ArgMatches, Args, FromArgMatches, Parser, ValueEnum};
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

/// Exit code for local errors: usage, files, connection.
pub const EXIT_LOCAL: u8 = 1;
/// Exit code when the server refused the request. `status` exits with it if the node is sealed.
pub(crate) const EXIT_REFUSED: u8 = 2;
/// Exit code of `operator check` if something serious is missing, of `scan` if there are secrets, and of `sync` if copies need
/// attention.
pub(crate) const EXIT_FOUND: u8 = 3;
/// Exit code of commands that left something out, such as `scan` if it found no secrets but could not read everything.
pub(crate) const EXIT_INCOMPLETE: u8 = 4;
/// Exit code of `vault` and `bao` for a command that does not exist.
const EXIT_UNKNOWN: u8 = 127;
pub(crate) const NO_CURL: &str =
    "--output-curl-string works only with commands that send one request";

/// Secrets manager for fleets of services: server, operator and client in one.
#[derive(Parser)]
#[command(
    name = "holdfast",
    version = crate::version::DESCRIPTION.as_str(),
    arg_required_else_help = true,
    max_term_width = 110
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
    /// For [`ServerCommands`], whose flags `command` lacks.
    #[arg(skip)]
    pub(crate) matches: ArgMatches,
}

/// Flags of every command.
#[derive(Args, Clone)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Node URL, such as https://10.0.0.1:8200, or unix:///PATH for the socket of an agent.
    /// Several comma-separated addresses are tried in turn.
    #[arg(long, alias = "address", global = true, value_name = "URL", value_delimiter = ',')]
    pub(crate) addr: Vec<String>,
    /// Token. Other local users can see arguments, so prefer HOLDFAST_TOKEN or `holdfast login`.
    #[arg(long, global = true, value_name = "TOKEN", hide_env_values = true)]
    pub(crate) token: Option<String>,
    /// Namespace to use.
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) namespace: Option<String>,
    /// Wrap the response in a single-use token with this TTL, such as 5m; see `holdfast unwrap`.
    #[arg(long, global = true, value_name = "DURATION")]
    pub(crate) wrap_ttl: Option<String>,
    /// MFA passcode, for logins and paths that require one. Can be repeated.
    #[arg(long, global = true, value_name = "METHOD:CODE")]
    pub(crate) mfa: Vec<String>,
    /// CA certificate (PEM) with which to verify the server.
    #[arg(long, alias = "ca_cert", global = true, value_name = "FILE")]
    pub ca_cert: Option<PathBuf>,
    /// Directory of CA certificates (PEM), in place of --ca-cert.
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) ca_path: Option<PathBuf>,
    /// Name that the server's certificate must have, if it is not the host in --addr.
    #[arg(long, global = true, value_name = "NAME")]
    pub(crate) tls_server_name: Option<String>,
    /// Client certificate (PEM) for mutual TLS and the cert auth method.
    #[arg(long, global = true, value_name = "FILE")]
    pub client_cert: Option<PathBuf>,
    /// Private key (PEM) of the client certificate, unless the --client-cert file contains it.
    #[arg(long, global = true, value_name = "FILE")]
    pub client_key: Option<PathBuf>,
    /// Skip TLS verification. An attacker on the network can then read and modify all traffic.
    #[arg(long, alias = "tls-skip-verify", global = true)]
    pub(crate) skip_verify: bool,
    /// Verify TLS whatever the environment says, for `vault -tls-skip-verify=false`.
    #[arg(long, global = true, hide = true)]
    no_skip_verify: bool,
    /// URL of an agent, in place of --addr.
    #[arg(long, global = true, hide = true, value_name = "URL")]
    pub(crate) agent_address: Option<String>,
    /// HTTP header to send with each request. Can be repeated.
    #[arg(long, global = true, value_name = "NAME=VALUE")]
    pub(crate) request_header: Vec<String>,
    /// Print the request as a curl command instead of sending it. The token is not printed.
    #[arg(long, global = true)]
    pub(crate) output_curl_string: bool,
    /// Print the output as JSON.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Output format. `json` is the same as --json; `raw` is the body of the response to `read`.
    #[arg(long, global = true, ignore_case = true, value_name = "FORMAT")]
    pub(crate) format: Option<Format>,
    #[arg(skip)]
    pub dialect: Dialect,
}

/// Output formats, as Vault's CLI names them.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    #[value(alias = "pretty")]
    Table,
    Json,
    #[value(alias = "yml")]
    Yaml,
    Raw,
}

impl Global {
    /// Takes the flags that were not given from environment variables.
    pub(crate) fn with_environment(mut self, env: &dyn Fn(&str) -> Option<String>) -> Self {
        let dialect = self.dialect;
        let variable = |name: &str| dialect.variable_in(env, name);
        let file = |name: &str| variable(name).map(PathBuf::from);
        if let Some(list) = variable("ADDR").filter(|_| self.addr.is_empty()) {
            self.addr = list.split(',').map(|one| one.trim().to_owned()).collect();
        }
        self.token = self.token.or_else(|| variable("TOKEN"));
        self.namespace = self.namespace.or_else(|| variable("NAMESPACE"));
        self.wrap_ttl = self.wrap_ttl.or_else(|| variable("WRAP_TTL"));
        // From here on, `ca_cert` can be a directory.
        self.ca_cert = (self.ca_cert.or(self.ca_path.take()))
            .or_else(|| file("CACERT"))
            .or_else(|| file("CAPATH"));
        self.tls_server_name = self.tls_server_name.or_else(|| variable("TLS_SERVER_NAME"));
        self.client_cert = self.client_cert.or_else(|| file("CLIENT_CERT"));
        self.client_key = self.client_key.or_else(|| file("CLIENT_KEY"));
        let skip_verify = variable("SKIP_VERIFY").unwrap_or_default();
        self.skip_verify |= matches!(&*skip_verify.to_ascii_lowercase(), "1" | "t" | "true");
        self.skip_verify &= !self.no_skip_verify;
        self
    }

    /// Whether output is JSON.
    pub(crate) fn wants_json(&self) -> bool {
        self.json || self.format == Some(Format::Json)
    }

    pub fn output(&self) -> Output {
        match self.format {
            Some(format) if !self.json => Output::of(format, self.dialect),
            _ => Output::new(self.json, self.dialect),
        }
    }
}

impl Cli {
    /// Takes the output format from the environment, and reports flags that the command would ignore.
    fn completed(mut self, root: &clap::Command, prints_field: bool) -> Result<Self, &'static str> {
        for warning in crate::unused_flags::check(root, &self.matches)? {
            print_stderr(&format!("warning: {warning}"));
        }
        let global = &mut self.global;
        if global.json && global.format.is_some_and(|format| format != Format::Json) {
            print_stderr("warning: --format has no effect with --json");
        }
        if self.command.is_service() && global.output_curl_string {
            return Err(NO_CURL);
        }
        // The format of a service is that of its log.
        let is_chosen = global.format.is_some() || global.json || self.command.is_service();
        // Scripts rely on `holdfast --field` printing the bare value. Vault's CLI would quote it.
        if !is_chosen && (global.dialect.is_vault() || !prints_field) {
            let name = global.dialect.variable("FORMAT");
            global.format = (name.map(|name| Format::from_str(&name, true)).transpose())
                .map_err(|_| "HOLDFAST_FORMAT or VAULT_FORMAT must be table, json, yaml or raw")?;
        }
        if global.format == Some(Format::Raw) && !matches!(self.command, Command::Read(_)) {
            return Err("only `read` supports the format raw");
        }
        Ok(self)
    }
}

/// Parses the command line. Prints help, the version or a usage error itself, and then returns the exit code.
pub(crate) fn parse(
    args: impl IntoIterator<Item = OsString>,
    server: ServerCommands,
) -> Result<Cli, ExitCode> {
    let args: Vec<OsString> = args.into_iter().collect();
    let dialect = args.first().map(|name| Dialect::of(name)).unwrap_or_default();
    let mut command = crate::help::command(server, dialect).args_override_self(dialect.is_vault());
    if !dialect.is_vault() && args.iter().skip(1).all(|arg| arg == "-h") {
        command = crate::help::with_short_help(command);
    }
    let args = match dialect.is_vault() {
        true => vault::args::translated(&command, args),
        false => with_double_dashes(args),
    };
    let is_known = args.get(1).is_some_and(|name| command.find_subcommand(name).is_some());
    let matches = command.try_get_matches_from_mut(args);
    let mut levels =
        std::iter::successors(matches.as_ref().ok(), |level| Some(level.subcommand()?.1));
    let prints_field = levels.any(|level| level.try_contains_id("field").unwrap_or(false));
    let mut cli = matches
        .and_then(|matches| {
            let cli = Cli::from_arg_matches(&matches)?;
            Ok(Cli { matches, ..cli })
        })
        .map_err(|message| {
            // The exit code is the same if printing fails.
            drop(message.print());
            ExitCode::from(match message.kind() {
                ErrorKind::InvalidSubcommand if dialect.is_vault() && !is_known => EXIT_UNKNOWN,
                _ if message.use_stderr() => EXIT_LOCAL,
                _ => 0,
            })
        })?;
    cli.global.dialect = dialect;
    cli.completed(&command, prints_field).map_err(|text| {
        print_stderr(&format!("error: {text}"));
        ExitCode::from(EXIT_LOCAL)
    })
}

/// Turns `-mount=secret` into `--mount=secret`, as Vault's CLI accepts. Short flags cannot be combined here, so this is
/// unambiguous.
fn with_double_dashes(args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut literal = false;
    let convert = |arg: OsString| {
        literal |= arg == "--";
        let text = arg.to_str().unwrap_or_default();
        let name = text.strip_prefix('-').unwrap_or_default();
        let long = name.len() > 1 && name.starts_with(|first: char| first.is_ascii_alphabetic());
        if long && !literal { OsString::from(format!("-{text}")) } else { arg }
    };
    args.into_iter().map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server_commands::UNAVAILABLE;

    #[test]
    fn clap_definition_is_valid() {
        crate::help::command(UNAVAILABLE, Dialect::HoldfastCli).debug_assert();
    }

    #[test]
    fn single_dash_flags_become_long_flags() {
        let converted = with_double_dashes(
            ["-mount=a", "-h", "-", "--cas", "k=-x", "-5", "--", "-raw"].map(OsString::from),
        );
        assert_eq!(converted, ["--mount=a", "-h", "-", "--cas", "k=-x", "-5", "--", "-raw"]);
    }

    #[test]
    fn tokens_as_arguments_do_not_replace_the_own_one() {
        for line in ["unwrap hfs.x", "token lookup hfs.x", "token revoke hfs.x"] {
            let line = format!("holdfast --token own {line}");
            let parsed = Cli::try_parse_from(line.split(' ')).ok().unwrap();
            assert_eq!(parsed.global.token.as_deref(), Some("own"), "{line}");
        }
    }

    #[test]
    fn vault_command_lines_parse() {
        for line in [
            "holdfast kv get -mount=secret -version=2 -format=json foo",
            "holdfast kv put -cas=0 secret/foo a=b",
            "holdfast operator init -key-shares=1 -key-threshold=1",
            "holdfast secrets enable -path=kv -version=2 kv",
            "holdfast login -method=userpass -path=people username=a password=b",
            "holdfast auth enable -path=people userpass",
            "holdfast auth tune -default-lease-ttl=1h people",
            "holdfast lease renew -increment=60 db/creds/r/x",
            "holdfast lease revoke -force -prefix db/creds",
            "holdfast token create -policy=a -policy=b -ttl=1h -type=batch -role=ci",
            "holdfast kv get -wrap-ttl=5m secret/a",
            "holdfast unwrap hfs.x",
            "holdfast namespace create -custom-metadata=a=b team",
            "holdfast write -force auth/x",
            "holdfast operator raft list-peers",
            "holdfast operator raft snapshot save a.snapshot",
            "holdfast operator raft snapshot restore -force a.snapshot",
            "holdfast version",
            "holdfast kv metadata put -max-versions=3 -custom-metadata=a=b secret/foo",
        ] {
            let args = line.split(' ').map(OsString::from);
            assert!(parse(args, UNAVAILABLE).is_ok(), "{line}");
        }
    }
}

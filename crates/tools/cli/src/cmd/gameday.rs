//! `gameday`: gives `holdfast-gameday` this program's connection settings.

use super::run_in;
use crate::cli::{Format, Global};
use crate::failure::Failure;
use crate::session::Session;
use holdfast_gameday::terminal::Exit;
use holdfast_gameday::{GamedayCommand, Invocation};
use std::ffi::OsString;
use std::process::ExitCode;

pub(super) fn run(command: GamedayCommand, global: Global) -> Result<ExitCode, Failure> {
    let code = Exit::Harness.code();
    if global.output_curl_string || global.wrap_ttl.is_some() || global.format == Some(Format::Yaml)
    {
        return Err(Failure::new(
            code,
            "`gameday` supports neither --output-curl-string, --wrap-ttl nor YAML",
        ));
    }
    let flags: [(&str, Option<OsString>); 6] = [
        ("HOLDFAST_CACERT", global.ca_cert.clone().map(Into::into)),
        ("HOLDFAST_CAPATH", global.ca_path.clone().map(Into::into)),
        ("HOLDFAST_CLIENT_CERT", global.client_cert.clone().map(Into::into)),
        ("HOLDFAST_CLIENT_KEY", global.client_key.clone().map(Into::into)),
        ("HOLDFAST_TLS_SERVER_NAME", global.tls_server_name.clone().map(Into::into)),
        ("HOLDFAST_SKIP_VERIFY", global.skip_verify.then(|| "true".into())),
    ];
    let environment = flags.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let session = Session::open(global).map_err(|failure| failure.with_code(code))?;
    run_in(session, true, async |session| {
        let tool = Invocation {
            name: "holdfast".to_owned(),
            connection: session.for_gameday(environment.collect()),
            json: session.out.is_json(),
            prefers_shell: false,
        };
        let done = Box::pin(command.run(&tool)).await;
        done.map(ExitCode::from).map_err(|why| Failure::new(code, format!("{why:#}")))
    })
}

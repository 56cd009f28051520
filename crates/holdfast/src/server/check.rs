//! `holdfast server --check`: validates a node's configuration without starting it.

use super::ServerArgs;
use holdfast_cli::cli::EXIT_LOCAL;
use holdfast_cli::failure::Failure;
use holdfast_cli::output::{Output, one_line, print_stderr};
use holdfast_node::{Preflight, variables_in_use};
use serde_json::json;
use std::process::ExitCode;

impl ServerArgs {
    pub(crate) fn check_configuration(&self, out: Output) -> Result<ExitCode, Failure> {
        let file = self.config_file();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .map_err(|error| Failure::caused_by("cannot start the async runtime", &error))?;
        let Preflight { errors, warnings } = runtime.block_on(Preflight::of(&file));
        let (file, variables) = (file.display().to_string(), variables_in_use());
        if out.is_json() {
            out.json(&json!({
                "valid": errors.is_empty(),
                "file": file,
                "variables": variables,
                "errors": errors,
                "warnings": warnings,
            }))?;
        } else {
            if !variables.is_empty() {
                out.line(&format!("Keys from the environment: {}", variables.join(", ")))?;
            }
            for (label, texts) in [("warning", &warnings), ("error", &errors)] {
                for text in texts {
                    print_stderr(&format!("{label}: {}", one_line(text)));
                }
            }
            if errors.is_empty() {
                out.line(&format!("The configuration {file} is valid."))?;
            }
        }
        Ok(ExitCode::from(if errors.is_empty() { 0 } else { EXIT_LOCAL }))
    }
}

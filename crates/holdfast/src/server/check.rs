//! `holdfast server --check`: validates a node's configuration without starting it.

use super::{ServerArgs, bootstrap};
use holdfast_cli::cli::EXIT_LOCAL;
use holdfast_cli::failure::Failure;
use holdfast_cli::output::{Output, one_line, print_stderr};
use holdfast_node::{NodeDir, Preflight, variables_in_use};
use serde_json::json;
use std::process::ExitCode;

impl ServerArgs {
    pub(crate) fn check_configuration(&self, out: Output) -> Result<ExitCode, Failure> {
        let mut file = self.config_file();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| Failure::caused_by("cannot start the async runtime", &error))?;
        let has_node = !matches!(file.try_exists(), Ok(false));
        let is_forming = !has_node || NodeDir::new(&self.data_dir).is_forming().unwrap_or(true);
        let folder = self.bootstrap_folder().filter(|_| is_forming);
        let mut all = Vec::new();
        if has_node || folder.is_none() {
            all.push(runtime.block_on(Preflight::of(&file)));
        }
        if let Some(folder) = folder {
            all.push(runtime.block_on(bootstrap::preflight(self, &folder)));
            file = if has_node { file } else { folder };
        }
        let errors: Vec<&String> = all.iter().flat_map(|found| &found.errors).collect();
        let warnings: Vec<&String> = all.iter().flat_map(|found| &found.warnings).collect();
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

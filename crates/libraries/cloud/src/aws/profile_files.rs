//! Reads the shared credentials and config files. The library refuses some forms that earlier releases accepted, so they
//! are rewritten for it.

use crate::io;
use reqsign_core::{Context, Error, FileRead};
use std::path::Path;

/// The variable that names each file, and its usual path.
pub(super) const PROFILE_FILES: [(&str, &str); 2] =
    [("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials"), ("AWS_CONFIG_FILE", "~/.aws/config")];

/// Has the paths of the two files. It reads others, such as tokens, as they are.
#[derive(Debug)]
pub(super) struct ProfileFiles(Vec<String>);

impl ProfileFiles {
    pub(super) fn of(context: &Context) -> Self {
        let path = |(variable, usual): &(&str, &str)| {
            let named = context.env_var(variable);
            context.expand_home_dir(named.as_deref().unwrap_or(usual))
        };
        Self(PROFILE_FILES.iter().filter_map(path).collect())
    }
}

impl FileRead for ProfileFiles {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>, Error> {
        let text = io::read(Path::new(path)).map_err(Error::config_invalid)?;
        Ok(match self.0.iter().any(|own| own == path) {
            true => in_strict_form(&text).into_bytes(),
            false => text.as_bytes().to_vec(),
        })
    }
}

/// Turns `name: value` into `name= value`, unindents the first property of a section, and drops properties before the first
/// section, which belong to no profile. Each line keeps its number.
fn in_strict_form(text: &str) -> String {
    let (mut strict, mut has_section, mut has_property) = (String::new(), false, false);
    for line in text.lines() {
        let bare = line.trim_start();
        let is_continued = has_property && bare.len() < line.len();
        if is_continued || bare.is_empty() || bare.starts_with(['#', ';']) {
            strict += line;
        } else if bare.starts_with('[') {
            (has_section, has_property) = (true, false);
            strict += bare;
        } else if let Some((name, value)) = bare.split_once([':', '=']) {
            if has_section {
                has_property = true;
                strict.extend([name, "=", value]);
            }
        } else {
            strict += line;
        }
        strict.push('\n');
    }
    strict
}

#[cfg(test)]
mod tests {
    use crate::aws::Chain;

    #[tokio::test]
    async fn lenient_forms_of_a_profile_file_give_its_key() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("credentials");
        let text = "output = json\n[default]\n  aws_access_key_id: ID\naws_secret_access_key : a=b:c\ns3 =\n  x: y\n";
        std::fs::write(&file, text).unwrap();
        let variables = [
            ("AWS_SHARED_CREDENTIALS_FILE", file.to_str().unwrap()),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ];
        let chain = Chain::new(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let key = chain.key().await.unwrap();
        assert_eq!((key.id.as_str(), key.secret.as_str()), ("ID", "a=b:c"));
    }
}

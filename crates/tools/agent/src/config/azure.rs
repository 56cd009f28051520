//! The settings of the auto-auth method `azure`.

use super::block::Block;
use super::{ConfigError, Method};
use holdfast_cloud::azure::Wanted;

pub(super) fn read(config: &mut Block) -> Result<Method, ConfigError> {
    let role = config.required("role")?;
    let mut wanted = Wanted {
        resource: config.required("resource")?,
        client_id: config.text("client_id")?.unwrap_or_default(),
        object_id: config.text("object_id")?.unwrap_or_default(),
        only_managed: config.flag("authenticate_from_environment")? != Some(true),
        ..Wanted::default()
    };
    if !wanted.client_id.is_empty() && !wanted.object_id.is_empty() {
        return Err(config.invalid("only one of object_id and client_id can be set"));
    }
    if wanted.only_managed {
        config.without_effect(&["scope"], "it needs authenticate_from_environment");
    } else if let Some(scope) = config.name("scope")? {
        let resource = scope
            .strip_suffix("/.default")
            .ok_or_else(|| config.invalid("scope must end with /.default"))?;
        resource.clone_into(&mut wanted.resource);
    }
    Ok(Method::Azure(role, wanted))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    /// The audience and whether only managed identities are used, or the error.
    fn parsed(settings: &str) -> String {
        let text = format!(
            "auto_auth {{\n method \"azure\" {{\n config {{\n role = \"web\"\n resource = \"api://a\"\n {settings}\n }}\n }}\n \
             sink \"file\" {{\n config {{\n path = \"token\"\n }}\n }}\n }}"
        );
        match Config::parse(&text).map(|config| config.auto_auth.map(|auth| auth.method)) {
            Ok(Some(Method::Azure(_, wanted))) => {
                format!("{} {}", wanted.resource, wanted.only_managed)
            }
            Ok(_) => panic!("another method"),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn settings_are_those_of_vault_agent() {
        let scope =
            |scope: &str| format!("authenticate_from_environment = true\nscope = \"{scope}\"");
        assert_eq!(parsed(""), "api://a true");
        assert_eq!(parsed(&scope("api://b/.default")), "api://b false");
        assert!(parsed(&scope("api://b/read")).contains("/.default"));
        assert!(parsed("client_id = \"a\"\nobject_id = \"b\"").contains("only one of"));
    }
}

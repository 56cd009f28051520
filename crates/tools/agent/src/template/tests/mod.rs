//! Tests of templates against a mock of the cluster.

mod corpus;
mod mock;
mod record;

use super::Source;
use crate::sources::Sources;
use std::path::Path;
use std::sync::Arc;

async fn render(source: &Source, sources: &Arc<Sources>) -> Result<String, String> {
    let bytes = source.render(sources).await.map_err(|error| error.to_string())?;
    Ok(String::from_utf8(bytes.to_vec()).unwrap())
}

fn source(text: &str) -> Source {
    Source { text: text.into(), ..Source::default() }
}

#[tokio::test]
async fn bytes_that_are_not_utf8_are_copied() {
    let (mut template, sources) = (source(""), mock::sources());
    let text = b"\xe9\x1a\0 {{- /* \xfc */}}{{ if 1 }}\xe2\x82{{ 2 }}{{ end }}\xc3\xa9\xff";
    template.set_text(text).unwrap();
    let rendered = template.render(&sources).await.unwrap();
    assert_eq!(*rendered, b"\xe9\x1a\0\xe2\x822\xc3\xa9\xff");
    template.set_text(b"{{ `\xe9` }}").unwrap();
    assert!(template.check().is_err());
    assert!(template.set_text(b"mixed {\0{\0.\0}\0}\0").is_err());
}

#[tokio::test]
async fn errors_name_the_line_and_contain_no_value() {
    let sources = mock::sources();
    for (template, expected) in [
        ("{{ .none.below }}", ".below: the field before it is null"),
        ("{{ .password | parseInt }}", "parseInt: the text is not a number"),
        ("{{ .password | parseJSON }}", "parseJSON: the text is not JSON"),
        ("{{ .password | sprig_b64dec }}", "sprig_b64dec: the text is not base64"),
        ("{{ printf .port }}", "printf: expected an argument of the type string"),
        ("{{ eq .port 1 }}", "eq: the types cannot be compared"),
        ("{{ range .password }}{{ end }}", "range: the value is not a list"),
        ("{{ secret `secret/none` }}", "secret: there is no secret at secret/none"),
        ("{{ key `a` }}", "key: the function needs Consul"),
        ("{{ sprig_genCA }}", "sprig_genCA: this function of Vault Agent is not"),
        ("{{ b64enc }}", "b64enc: there is no such function; those of Sprig"),
        ("{{ sprig_set . `a` . }}", "a value contains itself"),
        ("{{ env `HOME` }}", "env: the function is disabled"),
    ] {
        let text =
            format!("{{{{ with (secret `secret/app`).Data.data }}}}\n{template}{{{{ end }}}}");
        let mut source = source(&text);
        source.denied = vec!["e*v".to_owned()];
        let error = render(&source, &sources).await.unwrap_err();
        assert!(error.starts_with(&format!("line 2: {expected}")), "{error}");
        assert!(!error.contains("p<&>") && !error.contains("5432"), "{error}");
    }
}

/// Renders a template with a certificate to a file, as an agent does after its start.
async fn start(file: &Path, name: &str, actions: &str) -> String {
    let text = format!(
        "{{{{ with pkiCert `pki/issue/web` `common_name={name}` }}}}{actions}{{{{ end }}}}"
    );
    let mut source = source(&text);
    source.destination = Some(file.to_owned());
    let text = render(&source, &mock::sources()).await.unwrap();
    std::fs::write(file, &text).unwrap();
    text
}

#[tokio::test]
async fn certificate_survives_a_restart_unless_a_part_would_be_lost() {
    let write_key = "{{ .Key | writeToFile `DIR/key` `` `` `0600` }}";
    for (actions, is_kept) in [
        ("{{ .Key }}{{ .Cert }}{{ .CA }}".to_owned(), true),
        ("a: {{ .Data.Cert | indent 2 }}".to_owned(), true),
        (format!("{{{{ .Cert }}}}{{{{ if .Key }}}}{write_key}{{{{ end }}}}"), true),
        (format!("{{{{ .Cert }}}}{write_key}"), false),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let actions = actions.replace("DIR", dir.path().to_str().unwrap());
        let file = dir.path().join("certificate");
        let first = start(&file, "a.test", &actions).await;
        assert_eq!(start(&file, "a.test", &actions).await == first, is_kept, "{actions}");
        assert_ne!(start(&file, "b.test", &actions).await, first);
        let key = std::fs::read_to_string(dir.path().join("key"));
        assert_eq!(key.is_ok_and(|key| key.ends_with("KEY-----\n")), actions.contains("writeTo"));
    }
}

#[tokio::test]
async fn failed_template_writes_no_file() {
    let dir = tempfile::tempdir().unwrap();
    let (sources, file) = (mock::sources(), dir.path().join("new/file"));
    let write = format!("writeToFile `{}` `` `` `0640`", file.display());
    let text = format!("{{{{ {write} `a` }}}}{{{{ {write} `append,newline` `b` }}}}");
    let failing = source(&format!("{text}{{{{ parseInt `x` }}}}"));
    assert!(render(&failing, &sources).await.is_err() && !file.exists());
    assert_eq!(render(&source(&text), &sources).await.unwrap(), "");
    assert_eq!(std::fs::read(&file).unwrap(), b"ab\n");
    let mut reading = source(&format!("{{{{ file `{}` }}}}", file.display()));
    assert_eq!(render(&reading, &sources).await.unwrap(), "ab\n");
    reading.sandbox = Some(env!("CARGO_MANIFEST_DIR").into());
    let error = render(&reading, &sources).await.unwrap_err();
    assert!(error.contains("outside of sandbox_path"), "{error}");
}

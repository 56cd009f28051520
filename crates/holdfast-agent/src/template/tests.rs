//! Templates that people write for Vault Agent. The expected texts are the output of Go and Consul Template.

use super::Source;
use crate::login::Login;
use crate::sources::{Query, Sources};
use serde_json::{Value as Json, json};
use std::sync::Arc;

async fn sources() -> Arc<Sources> {
    let (_, login) = Login::channel();
    let sources = Sources::new(login, None);
    let db = json!({ "user": "app", "password": "p<&>\"w", "port": 5432, "tags": ["a", "b"], "tls": { "on": true }, "empty": "" });
    let known = [
        (
            "secret/app",
            json!({ "data": { "data": db, "metadata": { "version": 2 } } }),
        ),
        (
            "database/creds/app",
            json!({ "lease_id": "database/creds/app/1", "lease_duration": 3600, "data": { "username": "v-1", "password": "x" } }),
        ),
        (
            "secret/json",
            json!({ "data": { "config": "{\"host\": \"h\", \"n\": [1, 2]}", "key": "aGVsbG8=" } }),
        ),
    ];
    for (path, body) in known {
        sources.offer(&Query::Read(path.to_owned()), body).await;
    }
    sources
        .offer(
            &Query::List("secret".to_owned()),
            json!({ "data": { "keys": ["app", "json"] } }),
        )
        .await;
    let issue = Query::Write(
        "pki/issue/web".to_owned(),
        vec![("common_name".to_owned(), "a.b".to_owned())],
    );
    let issued: Json = json!({ "data": { "certificate": "CERT", "private_key": "KEY", "issuing_ca": "CA", "expiration": 1 } });
    sources.offer(&issue, issued).await;
    sources
}

async fn render(text: &str) -> Result<String, String> {
    let source = Source {
        text: text.to_owned(),
        fails_on_missing_key: text.contains("strict"),
        ..Source::default()
    };
    let bytes = source
        .render(&sources().await)
        .await
        .map_err(|error| error.0)?;
    Ok(String::from_utf8(bytes.to_vec()).unwrap())
}

#[tokio::test]
async fn templates_give_gos_output() {
    for (template, expected) in [
        (
            "{{ with secret \"secret/app\" }}\nuser={{ .Data.data.user }}\nport={{ .Data.data.port }}\n{{ end }}",
            "\nuser=app\nport=5432\n",
        ),
        (
            "{{- with secret \"database/creds/app\" -}}\npostgres://{{ .Data.username }}:{{ .Data.password }}@db/app\n{{- end }}\n",
            "postgres://v-1:x@db/app\n",
        ),
        (
            "{{ with secret \"secret/app\" }}{{ range $k, $v := .Data.data }}{{ $k | toUpper }}={{ $v }}\n{{ end }}{{ end }}",
            "EMPTY=\nPASSWORD=p<&>\"w\nPORT=5432\nTAGS=[a b]\nTLS=map[on:true]\nUSER=app\n",
        ),
        (
            "{{ with secret \"secret/app\" }}{{ .Data.data | toJSON }}{{ end }}",
            r#"{"empty":"","password":"p\u003c\u0026\u003e\"w","port":5432,"tags":["a","b"],"tls":{"on":true},"user":"app"}"#,
        ),
        (
            "{{ with secret \"secret/app\" }}{{ .Data.data | toYAML | indent 2 }}{{ end }}",
            "  empty: \"\"\n  password: p<&>\"w\n  port: 5432\n  tags:\n  - a\n  - b\n  tls:\n    \"on\": true\n  user: app",
        ),
        (
            "{{ with secret \"secret/json\" }}{{ $c := .Data.config | parseJSON }}{{ $c.host }} {{ index $c.n 1 }} {{ .Data.key | base64Decode }}{{ end }}",
            "h 2 hello",
        ),
        (
            "{{ range secrets \"secret\" }}{{ . }};{{ end }}",
            "app;json;",
        ),
        (
            "{{ with secret \"pki/issue/web\" \"common_name=a.b\" }}{{ .Data.certificate }}{{ end }} {{ with pkiCert \"pki/issue/web\" \"common_name=a.b\" }}{{ .Cert }}{{ .Data.Key }}{{ end }}",
            "CERT CERTKEY",
        ),
        (
            "{{ \"a.b.c\" | replaceAll \".\" \"_\" }} {{ \"a,b\" | split \",\" | join \"+\" }} {{ \" x \" | trimSpace }} {{ 5 | subtract 2 }} {{ \"bladibla\" | sha256Hex | printf \"%.8s\" }}",
            "a_b_c a+b x 3 54cf4c66",
        ),
        (
            "{{ with secret \"secret/app\" }}{{ if .Data.data.empty }}x{{ else }}none{{ end }} {{ .Data.data.missing }}{{ end }}",
            "none <no value>",
        ),
    ] {
        assert_eq!(
            render(template).await.as_deref(),
            Ok(expected),
            "{template}"
        );
    }
}

#[tokio::test]
async fn errors_contain_no_value() {
    let secret = "{{ with secret \"secret/app\" }}{{ $p := .Data.data }}";
    for (template, expected) in [
        ("{{ $p.missing }}{{/* strict */}}", "missing"),
        ("{{ $p.password | parseInt }}", "parseInt"),
        ("{{ $p.password | parseJSON }}", "not JSON"),
        ("{{ $p.password | base64Decode }}", "not base64"),
        ("{{ printf $p.port }}", "first arg"),
        ("{{ len $p.port }}", "length"),
        ("{{ range $i, $n := $p.port }}{{ end }}", "one variable"),
        ("{{ key \"a\" }}", "Consul"),
        ("{{ nonsense }}", "nonsense"),
    ] {
        let error = render(&format!("{secret}{template}{{{{ end }}}}"))
            .await
            .unwrap_err();
        assert!(error.contains(expected), "{error}");
        assert!(
            !error.contains("p<&>") && !error.contains("5432"),
            "{error}"
        );
    }
}

#[test]
fn each_block_needs_exactly_one_end() {
    for (text, is_valid) in [
        ("", true),
        ("{{ if 1 }}a{{ else if 2 }}b{{ else }}c{{ end -}}\r\n", true),
        (
            "{{ define \"t\" }}{{ range . }}{{ end }}{{ end }}{{/* end */}}",
            true,
        ),
        ("{{ with 1 }}{{ if 1 }}a{{ end }}", false),
        ("{{ define \"t\" }}a", false),
        ("a{{ end }}b", false),
        ("a{{ else }}b", false),
    ] {
        let source = Source {
            text: text.to_owned(),
            ..Source::default()
        };
        assert_eq!(source.check().is_ok(), is_valid, "{text}");
    }
}

//! Creates an application, or adds to one.

use crate::api::{Client, Failure, encoded};
use crate::browser::Browser;
use crate::kit::{Editor, Input, List, Note, Page, Row, correctable, url};
use crate::reply::Reply;
use holdfast_team::app::{self, AppInput, AppSpec, Outcome, Role};

/// The names in a field, which commas or spaces separate.
fn names(text: &str) -> Vec<String> {
    let names = text.split(|c: char| c == ',' || c.is_whitespace());
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

pub(super) async fn answer(browser: &Browser<'_>, client: Client<'_>) -> Result<Reply, Failure> {
    let mut failure = None;
    if browser.action() == "create" {
        let text = |name: &str| browser.form.trimmed(name).to_owned();
        let input = AppInput {
            name: text("name"),
            mount: text("mount"),
            env: names(&text("env")),
            protect: names(&text("protect")),
            service: text("service"),
            ci: text("ci"),
            replace_ci: browser.form.has("replace-ci"),
            ci_branch: text("ci-branch"),
            ci_audience: text("ci-audience"),
            ci_issuer: text("ci-issuer"),
            developers_from: text("developers-from"),
            maintainers_from: text("maintainers-from"),
        };
        match correctable(app::create(&client, input, &browser.origin()).await)? {
            Ok((spec, outcomes)) => return created(browser, &spec, &outcomes),
            Err(failed) => failure = Some(failed),
        }
    }
    Page::new("New application")
        .intro("Creates a secret for each environment, groups for developers and maintainers, and a read-only role for each service. With the name of an existing application, it adds to that one.")
        .with(&form(browser).failed(failure.as_ref()))
        .show(browser)
}

fn form<'a>(browser: &'a Browser<'_>) -> Editor<'a> {
    let text = |name, label, example| Input::text(name, label).placeholder(example);
    let protect = "Developers see only their key names, and can ask a maintainer for the values.";
    let service = "approle, kubernetes, or kubernetes:NAMESPACE with {env} in the namespace.";
    Editor::new(browser, "create", "Create")
        .input(text("name", "Name", "shop").required())
        .input(Input::text("env", "Environments").value("dev, staging, prod").required())
        .input(Input::text("protect", "Protected environments").value("prod").help(protect))
        .input(text("ci", "CI repository", "github:acme/shop").help("Optional. GitHub or GitLab."))
        .folded(text("mount", "KV engine", "secret"))
        .folded(text("service", "How services log in", "approle").help(service))
        .folded(text("developers-from", "Developers from single sign-on", "oidc:engineering"))
        .folded(text("maintainers-from", "Maintainers from single sign-on", "oidc:leads"))
        .folded(Input::check("replace-ci", "Replace the earlier repository (--replace-ci)", false))
        .folded(text("ci-branch", "Protected branch", "main"))
        .folded(Input::text("ci-audience", "Audience of CI tokens").placeholder(&browser.origin()))
        .folded(text("ci-issuer", "Issuer of a self-hosted CI", "https://gitlab.example.com"))
}

fn created(
    browser: &Browser<'_>,
    spec: &AppSpec,
    outcomes: &[(String, Outcome)],
) -> Result<Reply, Failure> {
    let row = |(path, outcome): &(String, Outcome)| {
        Row::new(path, "").tag(if *outcome == Outcome::Kept { "warn" } else { "" }, outcome.name())
    };
    let folder = format!("/ui/secrets/{}/?keys", encoded(&format!("{}/{}", spec.mount, spec.name)));
    let invite = url("/ui/admin/people", &[("group", &spec.group(Role::Developers))]);
    Page::new(&spec.name)
        .button_if(true, "Open the application", &folder)
        .button_if(true, "Invite people", &invite)
        .with(&Note::new("good", "The application is ready."))
        .with(&List::new("Its objects", "").rows(outcomes.iter().map(row)))
        .show(browser)
}

//! `holdfast login`: obtains or checks a token, and stores it for later commands.

use super::login_browser;
use super::paths::print_response;
use super::status::add_labelled;
use crate::cli::EXIT_REFUSED;
use crate::dialect::Dialect;
use crate::failure::Failure;
use crate::input;
use crate::output::print_stderr;
use crate::remembered_login::{RememberedLogin, digest};
use crate::response::{data_of, elements, shown_ttl};
use crate::session::Session;
use crate::token_file;
use clap::{Args, ValueEnum};
use holdfast_client::{Client, Request, Response, Token};
use holdfast_os::HOME;
use serde_json::{Map, Value as Json, json};
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Authenticate and store the token in ~/.holdfast-token.
///
/// Only you can read the file. Commands that use the token also use the address and the CA of this
/// login, and `holdfast login` alone repeats it. If the login requires MFA, you are prompted for the
/// passcode. The arguments depend on --method:
///
///   token           the token; prompted for if omitted
///   userpass, ldap  NAME; the password is prompted for
///   approle         role_id=ID secret_id=ID
///   kubernetes      role=NAME; sends the pod's service account token, or jwt=TOKEN
///   jwt             role=NAME jwt=TOKEN
///   oidc            role=NAME; optional: port=8250 skip_browser=true callback_mode=device
///   cert            name=ROLE; uses --client-cert
///   github          token=TOKEN; prompted for if omitted
///   aws             role=NAME; signs with your AWS identity; optional: region= header_value=
///   gcp             role=NAME; uses your Google identity; optional: service_account= jwt_exp=
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Login {
    /// Credentials. Other users of this machine can see arguments, so prefer `-` for a token on
    /// standard input, `key=@FILE` for a file, or `key=-` for a prompt or standard input.
    #[arg(value_name = "TOKEN|NAME|KEY=VALUE")]
    args: Vec<String>,
    /// Auth method [default: that of the last login, or token].
    #[arg(long, value_enum)]
    method: Option<Method>,
    /// Mount path of the auth method. Defaults to its type.
    #[arg(long)]
    path: Option<String>,
    /// Do not store the token.
    #[arg(long)]
    no_store: bool,
    /// Print nothing.
    #[arg(long, conflicts_with_all = ["no_store", "token_only", "field"])]
    no_print: bool,
    /// Print only the token, and do not store it.
    #[arg(long, conflicts_with = "field")]
    token_only: bool,
    /// Print only this field, such as token or token_accessor, without formatting.
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Method {
    Token,
    Userpass,
    Ldap,
    Approle,
    Kubernetes,
    Jwt,
    Oidc,
    Cert,
    Github,
    Aws,
    Gcp,
}

/// Where a pod finds the token of its service account.
const POD_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

const NOT_ACCEPTED: &str = "the cluster does not accept this token: it has expired, was revoked, is from another cluster, or lacks the policy `default`";

const STORED: &str = "The token is stored, and later commands use it.";
const NOT_STORED: &str = "The token was not stored.";

const LIFETIME: &str = "TTL";
/// Printed fields of a token.
const TOKEN_FIELDS: [(&str, &str); 5] = [
    ("display_name", "Name"),
    ("accessor", "Accessor"),
    ("policies", "Policies"),
    ("ttl", LIFETIME),
    ("renewable", "Renewable"),
];
/// Printed fields of a login's response.
const LOGIN_FIELDS: [(&str, &str); 4] = [
    ("accessor", "Accessor"),
    ("policies", "Policies"),
    ("lease_duration", LIFETIME),
    ("renewable", "Renewable"),
];

impl Login {
    fn method(&self) -> Method {
        self.method.unwrap_or(Method::Token)
    }

    fn method_name(&self) -> String {
        self.method().to_possible_value().map(|it| it.get_name().to_owned()).unwrap_or_default()
    }

    /// Whether an argument is a token, which can be that of another server than the remembered one.
    pub(crate) fn brings_token(&self) -> bool {
        let is_token = |arg: &String| !arg.contains('=') || arg.starts_with("token=");
        self.method() == Method::Token && self.args.iter().any(is_token)
    }

    /// Takes what the command line leaves out from the last login. Returns the session for its namespace.
    fn repeat_last(&mut self, session: &Session) -> Result<Option<Session>, Failure> {
        let Some(last) =
            session.login().map(|login| &login.remembered).filter(|_| self.method.is_none())
        else {
            return Ok(None);
        };
        self.method = Method::from_str(&last.method, false).ok();
        self.path = self.path.take().or_else(|| last.path.clone());
        let name = |pair: &String| pair.split('=').next().map(str::to_owned);
        let mut arguments = last.arguments.clone();
        arguments.retain(|known| self.args.iter().all(|given| name(given) != name(known)));
        self.args.extend(arguments);
        print_stderr(&format!(
            "Logging in to {} with {}",
            session.first_address(),
            self.method_name()
        ));
        session.full_path("").is_empty().then(|| session.in_namespace(&last.namespace)).transpose()
    }

    fn remember(&self, session: &Session, token: &Token) -> RememberedLogin {
        let takes_name = matches!(self.method(), Method::Userpass | Method::Ldap);
        let is_public = |name: &str| {
            ["username", "role", "name", "port", "skip_browser", "callback_mode"].contains(&name)
        };
        let argument = |(at, arg): (usize, &String)| match arg.split_once('=') {
            Some((name, _)) => is_public(name).then(|| arg.clone()),
            None => (takes_name && at == 0 && arg != "-").then(|| format!("username={arg}")),
        };
        RememberedLogin {
            token_sha256: digest(token),
            method: self.method_name(),
            path: self.path.clone(),
            arguments: self.args.iter().enumerate().filter_map(argument).collect(),
            ..session.to_remember()
        }
    }

    fn store(&self, session: &Session, token: &Token) -> Result<PathBuf, Failure> {
        let home = std::env::var_os(HOME)
            .filter(|home| !home.is_empty())
            .map(PathBuf::from)
            .ok_or_else(|| {
                Failure::local(format!(
                    "{HOME} is not set, so the token cannot be stored; use --no-store"
                ))
            })?;
        if !session.is_vault() {
            self.remember(session, token).store(&home)?;
        }
        token_file::write(&home, token, session.dialect())
    }

    pub(crate) async fn run(mut self, session: &Session) -> Result<(), Failure> {
        let repeated = self.repeat_last(session)?;
        let session = repeated.as_ref().unwrap_or(session);
        self.no_store |= self.token_only;
        if self.token_only {
            self.field = Some("token".to_owned());
        }
        // Vault's CLI also takes the mount path as an argument.
        if let Some(at) = self.args.iter().position(|arg| arg.starts_with("mount=")) {
            self.path = Some(self.args.remove(at).split_off("mount=".len()));
        }
        // Vault's CLI stores a token even if the response is to be wrapped.
        let unwrapped = (session.is_vault() && !self.no_store)
            .then(|| session.without_wrapping())
            .transpose()?;
        let session = unwrapped.as_ref().unwrap_or(session);
        if self.method() == Method::Token {
            return self.check_token(session).await;
        }
        // An expired token in the environment or the token file must not get in the way.
        let client = session.client.with_token(Token::new(""));
        let response = self.log_in(&client, session.dialect()).await?;
        if response.is_wrapped() {
            let field = self.token_only.then_some("wrapping_token");
            return print_response(session, &response, field.or(self.field.as_deref()));
        }
        let response = second_factor(&client, response).await?;
        let auth =
            response.body.as_ref().and_then(|body| body.get("auth")).cloned().unwrap_or_default();
        let token = Token::new(auth["client_token"].as_str().unwrap_or_default());
        if token.is_empty() {
            return Err(Failure::local("the server's response has no token"));
        }
        let mut fields = Map::new();
        if self.no_store {
            fields.insert("Token".to_owned(), Json::from(token.expose()));
        }
        add_labelled(&mut fields, &auth, &LOGIN_FIELDS);
        self.finish(session, &token, &response, &fields).await
    }

    async fn check_token(&self, session: &Session) -> Result<(), Failure> {
        let given = match self.args.as_slice() {
            [] => None,
            [token] => Some(token.strip_prefix("token=").unwrap_or(token)),
            _ => return Err(Failure::local("login takes one token")),
        };
        if self.path.is_some() {
            return Err(Failure::local("--path needs --method"));
        }
        let token = Token::new(input::secret(given, "Token (hidden): ")?.as_str());
        let client = session.client.with_token(token.clone());
        let found =
            client.call(Request::get("auth/token/lookup-self")).await.map_err(
                |error| match error.status() {
                    Some(403) if !session.is_vault() => Failure::new(EXIT_REFUSED, NOT_ACCEPTED),
                    _ => error.into(),
                },
            )?;
        let mut fields = Map::new();
        let data = found.data().cloned().unwrap_or_default();
        add_labelled(&mut fields, &data.into(), &TOKEN_FIELDS);
        if session.is_vault() || self.field.is_some() {
            return self.finish(session, &token, &as_login(&token, found), &fields).await;
        }
        self.finish(session, &token, &found, &fields).await
    }

    async fn log_in(&self, client: &Client, dialect: Dialect) -> Result<Response, Failure> {
        let kind = self.method_name();
        let mount = self.path.as_deref().unwrap_or(&kind).trim_matches('/');
        let (route, body) = match self.method() {
            Method::Oidc => return login_browser::log_in(client, mount, &self.args, dialect).await,
            Method::Userpass | Method::Ldap => {
                let Credentials { username, password } = Credentials::parse(&self.args)?;
                let given = password.as_ref().map(|password| password.as_str());
                let password = input::password(given)?;
                let body = json!({ "password": password.as_str() });
                (format!("login/{username}"), body)
            }
            _ => ("login".to_owned(), self.fields(dialect).await?.into()),
        };
        let request = Request::post(&format!("auth/{mount}/{route}"), body);
        client.call(request).await.map_err(|error| {
            let mut failure = Failure::from(error);
            // Other refusals have a cause, such as a wrong code.
            if failure.text.contains("permission denied") && !dialect.is_vault() {
                // In a namespace, the server does not say which of these it is.
                "permission denied\nThe credentials are wrong, the user is disabled or temporarily locked out after failed logins, or the auth method or namespace does not exist.".clone_into(&mut failure.text);
            }
            failure
        })
    }

    /// The fields of a login request, from the arguments and the method's defaults.
    async fn fields(&self, dialect: Dialect) -> Result<Map<String, Json>, Failure> {
        let mut fields = input::credentials(&self.args)?;
        let default = match self.method() {
            Method::Approle if !fields.contains_key("role_id") => {
                return Err(Failure::local("approle needs role_id=ID and usually secret_id=ID"));
            }
            Method::Github if !fields.contains_key("token") => {
                let given = dialect.variable("AUTH_GITHUB_TOKEN");
                let token = input::secret(given.as_deref(), "GitHub token (hidden): ")?;
                fields.insert("token".to_owned(), token.as_str().into());
                return Ok(fields);
            }
            Method::Aws
                if !fields.contains_key("iam_request_url") && !fields.contains_key("pkcs7") =>
            {
                return signed_for_aws(&fields).await;
            }
            Method::Gcp if !fields.contains_key("jwt") => {
                let body = holdfast_agent::gcp_login(&fields).await?;
                return Ok(body.as_object().cloned().unwrap_or_default());
            }
            Method::Kubernetes if !fields.contains_key("jwt") => {
                input::file_text(Path::new(POD_TOKEN))?
            }
            Method::Jwt if !fields.contains_key("jwt") => input::secret(None, "JWT (hidden): ")?,
            _ => return Ok(fields),
        };
        fields.insert("jwt".to_owned(), Json::from(default.trim()));
        Ok(fields)
    }

    /// Stores the token and prints the result.
    async fn finish(
        &self,
        session: &Session,
        token: &Token,
        response: &Response,
        fields: &Map<String, Json>,
    ) -> Result<(), Failure> {
        if !self.no_store {
            super::elevate::end_earlier(session).await;
        }
        let stored = (!self.no_store).then(|| self.store(session, token)).transpose()?;
        let overridden = stored.as_ref().and_then(|_| overriding_variable(session.dialect()));
        if session.is_vault() || self.no_print || self.field.is_some() {
            overridden.iter().for_each(|text| print_stderr(&format!("warning: {text}")));
            return self.print_briefly(session, response);
        }
        if session.out.is_json() {
            return session.out.body(response.body.as_ref());
        }
        let mut fields = fields.clone();
        if let Some(left) = fields.get_mut(LIFETIME) {
            *left = shown_ttl(left).into();
        }
        session.out.pairs(&fields)?;
        let Some(path) = stored else {
            return session.out.line("\nThe token is valid. It was not stored.");
        };
        let text = format!("\nLogged in. The token is stored in {}.", path.display());
        session.out.line(&text)?;
        overridden.map_or(Ok(()), |text| session.out.line(&text))
    }

    fn print_briefly(&self, session: &Session, response: &Response) -> Result<(), Failure> {
        if self.no_print {
            return Ok(());
        }
        if self.field.is_none() {
            let text = if self.no_store { NOT_STORED } else { STORED };
            session.out.done(&format!("Success! You are now authenticated. {text}\n"))?;
        }
        print_response(session, response, self.field.as_deref())
    }
}

/// Says so if a variable takes precedence over the stored token.
fn overriding_variable(dialect: Dialect) -> Option<String> {
    let names = ["HOLDFAST_TOKEN", "BAO_TOKEN", "VAULT_TOKEN"].into_iter();
    let name = names
        .filter(|name| *name != "BAO_TOKEN" || dialect == Dialect::Bao)
        .find(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()))?;
    Some(format!(
        "{name} is set, and commands use it instead. To use the stored token: unset {name}"
    ))
}

/// The lookup of a token in the form of a login's response.
fn as_login(token: &Token, mut lookup: Response) -> Response {
    let data = data_of(&lookup);
    let policies = [&data["policies"], &data["identity_policies"]].map(elements);
    lookup.body = Some(json!({ "auth": {
        "client_token": token.expose(),
        "accessor": data["accessor"],
        "policies": policies.concat(),
        "token_policies": data["policies"],
        "identity_policies": data["identity_policies"],
        "metadata": data["meta"],
        "lease_duration": data["ttl"],
        "renewable": data["renewable"] == true,
    } }));
    lookup
}

/// The fields of a login with the AWS credentials in the environment.
async fn signed_for_aws(given: &Map<String, Json>) -> Result<Map<String, Json>, Failure> {
    let known = ["role", "region", "header_value"];
    if !given.iter().all(|(key, value)| known.contains(&key.as_str()) && value.is_string()) {
        return Err(Failure::local(
            "aws takes role=, region= and header_value= once each, or the fields of a signed request",
        ));
    }
    let [role, region, header] = known.map(|name| given.get(name).and_then(Json::as_str));
    let region = region.unwrap_or("us-east-1");
    let body = holdfast_agent::aws_login(role.unwrap_or_default(), region, header).await?;
    Ok(body.as_object().cloned().unwrap_or_default())
}

/// Continues a login that needs more factors. Asks for a code of one method of each requirement.
async fn second_factor(client: &Client, response: Response) -> Result<Response, Failure> {
    let required = response.body.as_ref().map(|body| &body["auth"]["mfa_requirement"]);
    let required = required.filter(|required| required.is_object());
    let Some(required) = required else {
        return Ok(response);
    };
    let mut payload = Map::new();
    let constraints = required["mfa_constraints"].as_object();
    for constraint in constraints.into_iter().flat_map(Map::values) {
        let methods = constraint["any"].as_array().map(Vec::as_slice).unwrap_or_default();
        let id = |method: &Json| method["id"].as_str().unwrap_or_default().to_owned();
        if methods.iter().any(|method| payload.contains_key(&id(method))) {
            continue;
        }
        let method = methods
            .first()
            .ok_or_else(|| Failure::local("the login requires an unknown MFA method"))?;
        let mut codes = Vec::new();
        if method["uses_passcode"] == true {
            let kind = method["type"].as_str().unwrap_or_default();
            if !std::io::stdin().is_terminal() {
                let text = "the login requires an MFA passcode: run it in a terminal";
                return Err(Failure::local(text));
            }
            let prompt = format!("MFA passcode, {kind} (hidden): ");
            codes.push(input::secret(None, &prompt)?.to_string());
        }
        payload.insert(id(method), json!(codes));
    }
    let id = &required["mfa_request_id"];
    let body = json!({ "mfa_request_id": id, "mfa_payload": payload });
    Ok(client.call(Request::post("sys/mfa/validate", body)).await?)
}

/// User name and password from the arguments. No `Debug`: it holds the password.
struct Credentials {
    username: String,
    password: Option<Zeroizing<String>>,
}

impl Credentials {
    /// Takes `NAME` or `username=NAME`, and `password=…` in the forms of `holdfast write` or `-`.
    fn parse(args: &[String]) -> Result<Self, Failure> {
        let pairs: Vec<String> = (0..)
            .zip(args)
            .map(|(index, arg)| match arg.as_str() {
                "-" => "password=-".to_owned(),
                name if index == 0 && !name.contains('=') => format!("username={name}"),
                pair => pair.to_owned(),
            })
            .collect();
        let mut fields = input::credentials(&pairs)?;
        let mut take = |name: &str| match fields.remove(name) {
            None => Ok(None),
            Some(Json::String(text)) => Ok(Some(text)),
            Some(_) => Err(Failure::local(format!("{name} is given more than once"))),
        };
        let (username, password) = (take("username")?, take("password")?);
        if !fields.is_empty() {
            return Err(Failure::local("this method takes only username=… and password=…"));
        }
        let username = username.filter(|name| !name.is_empty());
        Ok(Self {
            username: username.ok_or_else(|| {
                Failure::local("no username: holdfast login --method userpass NAME")
            })?,
            password: password.map(Zeroizing::new),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(args: &[&str]) -> Result<(String, Option<String>), String> {
        let args: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
        Credentials::parse(&args)
            .map(|found| (found.username, found.password.map(|text| text.to_string())))
            .map_err(|failure| failure.text)
    }

    #[test]
    fn userpass_takes_name_and_vaults_pairs() {
        let alice = |password: Option<&str>| Ok(("alice".to_owned(), password.map(str::to_owned)));
        assert_eq!(parsed(&["alice"]), alice(None));
        assert_eq!(parsed(&["username=alice"]), alice(None));
        assert_eq!(parsed(&["alice", "password=a=b"]), alice(Some("a=b")));
        assert_eq!(parsed(&["password=p", "username=alice"]), alice(Some("p")));
    }

    #[test]
    fn userpass_errors_show_no_password() {
        for args in [
            &[][..],
            &["password=canary"],
            &["alice", "canary"],
            &["alice", "canary=x"],
            &["alice", "password=canary", "password=x"],
        ] {
            let text = parsed(args).unwrap_err();
            assert!(!text.contains("canary"), "{text}");
        }
    }
}

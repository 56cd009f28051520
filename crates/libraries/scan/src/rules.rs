//! The formats of secrets, as their issuers publish them.
//!
//! A rule has keywords, which one search finds in a single pass, and a pattern that must match where a keyword begins.

use crate::checks::{
    always, has_github_checksum, has_holdfast_checksum, is_jwt, is_password, is_random, is_real,
};

/// One format.
pub(crate) struct Rule {
    /// Stable name, for reports and lists of allowed findings.
    pub(crate) name: &'static str,
    /// What was found, for people.
    pub(crate) about: &'static str,
    /// Text that each secret of this format contains, without regard to case.
    pub(crate) keywords: &'static [&'static str],
    /// How many bytes before the keyword the pattern begins.
    pub(crate) before: usize,
    /// The last group is the secret, or else the whole match.
    pub(crate) pattern: &'static str,
    /// Whether a value with the right format is a secret.
    pub(crate) check: fn(&[u8]) -> bool,
    /// Whether the pattern can begin inside a word.
    pub(crate) inside_words: bool,
}

const fn token(
    name: &'static str,
    about: &'static str,
    keywords: &'static [&'static str],
    pattern: &'static str,
) -> Rule {
    Rule { name, about, keywords, before: 0, pattern, check: is_real, inside_words: false }
}

impl Rule {
    const fn checked(self, check: fn(&[u8]) -> bool) -> Self {
        Self { check, ..self }
    }

    const fn before(self, before: usize) -> Self {
        Self { before, ..self }
    }

    const fn inside_words(self) -> Self {
        Self { inside_words: true, ..self }
    }
}

/// All rules. Where two match the same text, the first is reported, so specific ones come first.
pub(crate) static RULES: &[Rule] = &[
    // Secrets managers.
    token("holdfast-token", "Holdfast token", &["hfs."], r"hfs\.[0-9A-Za-z]{49}\b").checked(has_holdfast_checksum),
    token("holdfast-batch-token", "Holdfast batch token, join token or device code", &["hfb.", "hfd.", "hfj.", "hfk."], r"hf[bdjk]\.[\w-]{40,}"),
    token("vault-token", "Vault or OpenBao token", &["hvs.", "hvb.", "hvr."], r"hv[sbr]\.[\w-]{24,}"),
    token("vault-token-legacy", "Vault or OpenBao token", &["s.", "b.aaaa"], r"(?:s\.[0-9A-Za-z]{24}\b|b\.AAAA[\w-]{40,})").checked(is_random),
    token("doppler-token", "Doppler token", &["dp."], r"dp\.(?:ct|pt|st|sa|scim|audit)\.(?:[\w-]+\.)?[0-9A-Za-z]{40,44}\b"),
    token("1password-token", "1Password service account token", &["ops_eyJ"], r"ops_eyJ[\w+/=-]{200,}"),
    // Keys.
    token("private-key", "Private key", &["-----BEGIN "], r"-----BEGIN (?:[0-9A-Z]+ )*PRIVATE KEY(?: BLOCK)?-----[^-]{64,}").checked(always).inside_words(),
    token("age-key", "age secret key", &["AGE-SECRET-KEY-1"], r"AGE-SECRET-KEY-1[0-9A-Z]{58}\b"),
    // Clouds.
    token("aws-access-key", "AWS access key ID", &["AKIA", "ASIA"], r"A[KS]IA[2-7A-Z]{16}\b"),
    token("aws-secret-key", "AWS secret access key", &["secret_access_key", "secretaccesskey", "aws_secret_key"], r#"\w+["']?\s{0,4}(?:=>|[:=])\s{0,4}["']?([0-9A-Za-z/+]{40})(?:[^0-9A-Za-z/+=]|$)"#).inside_words(),
    token("google-api-key", "Google API key", &["AIza"], r"AIza[\w-]{35}"),
    token("google-oauth-secret", "Google OAuth client secret", &["GOCSPX-"], r"GOCSPX-[\w-]{28}"),
    token("google-oauth-token", "Google OAuth access token", &["ya29."], r"ya29\.[\w-]{40,}"),
    token("azure-client-secret", "Microsoft Entra client secret", &["Q~"], r"[\w.~-]{3}[0-9]Q~[\w.~-]{31,34}").before(4),
    token("azure-storage-key", "Azure storage key", &["AccountKey="], r"(?i:AccountKey)=([0-9A-Za-z+/]{86}==)"),
    token("azure-shared-key", "Azure shared access key", &["SharedAccessKey="], r"(?i:SharedAccessKey)=([0-9A-Za-z+/]{43}=)"),
    token("digitalocean-token", "DigitalOcean token", &["dop_v1_", "doo_v1_", "dor_v1_"], r"do[opr]_v1_[0-9a-f]{64}\b"),
    token("terraform-token", "HCP Terraform token", &[".atlasv1."], r"[0-9A-Za-z]{14}\.atlasv1\.[\w-]{60,}").before(14),
    token("tailscale-key", "Tailscale key", &["tskey-"], r"tskey-[a-z]+-[0-9A-Za-z]+-[0-9A-Za-z]{20,}"),
    token("databricks-token", "Databricks token", &["dapi"], r"dapi[0-9a-f]{32}(?:-[0-9])?\b"),
    token("planetscale-token", "PlanetScale credential", &["pscale_"], r"pscale_(?:pw|tkn|oauth)_[\w.-]{32,}"),
    // Source code and packages.
    token("github-token", "GitHub token", &["ghp_", "gho_", "ghu_", "ghs_", "ghr_"], r"gh[oprsu]_[0-9A-Za-z]{36}\b").checked(has_github_checksum),
    token("github-fine-grained-token", "GitHub fine-grained token", &["github_pat_"], r"github_pat_[0-9A-Za-z]{22}_[0-9A-Za-z]{59}\b"),
    token("gitlab-token", "GitLab token", &["glpat-", "gldt-", "glrt-", "glrtr-", "glcbt-", "glptt-", "glft-", "glimt-", "glagent-", "glsoat-", "gloas-"], r"gl[a-z]{2,5}-[\w-]{20,}"),
    token("npm-token", "npm token", &["npm_"], r"npm_[0-9A-Za-z]{36}\b"),
    token("pypi-token", "PyPI token", &["pypi-AgE"], r"pypi-AgE[\w-]{50,}"),
    token("rubygems-token", "RubyGems key", &["rubygems_"], r"rubygems_[0-9a-f]{48}\b"),
    token("nuget-key", "NuGet key", &["oy2"], r"oy2[0-9a-z]{43}\b"),
    token("docker-token", "Docker access token", &["dckr_pat_", "dckr_oat_"], r"dckr_[op]at_[\w-]{27,}"),
    token("atlassian-token", "Atlassian API token", &["ATATT3"], r"ATATT3[\w=-]{100,}"),
    token("postman-key", "Postman key", &["PMAK-"], r"PMAK-[0-9a-f]{24}-[0-9a-f]{34}\b"),
    // Services.
    token("slack-token", "Slack token", &["xoxa-", "xoxb-", "xoxe-", "xoxe.", "xoxo-", "xoxp-", "xoxr-", "xoxs-"], r"xox[abeoprs](?:\.xox[bp])?-[0-9A-Za-z-]{20,}"),
    token("slack-app-token", "Slack app token", &["xapp-"], r"xapp-[0-9]-[0-9A-Z]+-[0-9]+-[0-9a-f]{64}\b"),
    token("slack-webhook", "Slack webhook", &["hooks.slack.com/"], r"hooks\.slack\.com/(?:services|workflows|triggers)/[0-9A-Z]+/[0-9A-Z]+/[0-9A-Za-z]{20,}").inside_words(),
    token("stripe-key", "Stripe key", &["sk_live_", "rk_live_", "sk_test_", "rk_test_"], r"[rs]k_(?:live|test)_[0-9A-Za-z]{24,}"),
    token("stripe-webhook-secret", "Stripe webhook secret", &["whsec_"], r"whsec_[0-9A-Za-z+/]{32,}=*"),
    token("sendgrid-key", "SendGrid key", &["SG."], r"SG\.[\w-]{22}\.[\w-]{43}"),
    token("mailgun-key", "Mailgun key", &["key-"], r"key-[0-9a-f]{32}\b"),
    token("shopify-token", "Shopify token", &["shpat_", "shpca_", "shppa_", "shpss_"], r"shp(?:at|ca|pa|ss)_[0-9a-fA-F]{32}\b"),
    token("new-relic-key", "New Relic key", &["NRAK-"], r"NRAK-[0-9A-Z]{27}\b"),
    token("grafana-token", "Grafana service account token", &["glsa_"], r"glsa_[0-9A-Za-z]{32}_[0-9a-f]{8}\b"),
    token("grafana-cloud-token", "Grafana Cloud token", &["glc_eyJ"], r"glc_eyJ[0-9A-Za-z+/=]{60,}"),
    token("linear-key", "Linear key", &["lin_api_"], r"lin_api_[0-9A-Za-z]{40}\b"),
    token("openai-key", "OpenAI key", &["sk-"], r"sk-(?:[a-z]+-)?[\w-]{20,}T3BlbkFJ[\w-]{20,}"),
    token("anthropic-key", "Anthropic key", &["sk-ant-"], r"sk-ant-[a-z]+[0-9]{2}-[\w-]{80,}"),
    token("hugging-face-token", "Hugging Face token", &["hf_"], r"hf_[0-9A-Za-z]{34}\b").checked(is_random),
    // Formats that many use.
    token("jwt", "JSON Web Token", &["eyJ"], r"eyJ[\w-]{10,}\.eyJ[\w-]{10,}\.[\w-]{20,}").checked(is_jwt),
    token("url-password", "Password in a URL", &["://"], r#"://[^\s:/?#@"'<>`]*:([^\s/@"'<>`]{3,200})@[0-9A-Za-z\[]"#).checked(is_password).inside_words(),
    token("authorization-header", "Authorization header", &["authorization"], r#"(?i:authorization["']?\s{0,4}[:=,]\s{0,4}["']?(?:basic|bearer|token)\s+)([\w.~+/=-]{16,})"#).checked(is_random).inside_words(),
    token("assigned-secret", "Secret in an assignment", &["passw", "secret", "token", "api_key", "apikey", "api-key", "access_key", "accesskey", "auth_key", "private_key", "credential", "encryption_key"], ASSIGNED).checked(is_random).inside_words(),
];

/// `client_secret: "…"`, `DB_PASSWORD=…`, `"api-key" => '…'`. Without quotes, it must not be a call or a template.
const ASSIGNED: &str = r#"[\w.-]{2,40}["'\]]{0,2}\s{0,8}(?:=>|:=|[=:])\s{0,8}(?:["'`]([^\s"'`]{12,200})["'`]|([^\s"'`,;(){}<>\[\]$]{12,200})(?:[\s"'`,;)\]}>]|$))"#;

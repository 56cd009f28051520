//! All functions of templates by name. Their errors never contain a value.

use super::host::Host;
use super::{arithmetic, consul, host, maps, patterns, secrets, sprig};
use holdfast_template::{Call, Functions, Outcome, Value};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// Names separated by spaces, their signature (see [`Functions::signature`]), and the function.
pub(super) type Pure = (&'static str, &'static str, fn(&Call<'_>) -> Outcome);
/// The same for a function that reaches beyond its arguments.
pub(super) type Hosted = (&'static str, &'static str, fn(&Host, &Call<'_>) -> Outcome);

/// Functions of Vault Agent that are refused, and why.
const REFUSED: [(&str, &str); 3] = [
    (
        "byKey byMeta byPort byTag caLeaf caRoots connect datacenters explode exportedServices \
         importedServices key keyExists keyOrDefault ls node nodes partitions peerings safeLs \
         safeTree service services tree",
        "the function needs Consul, which is not supported",
    ),
    (
        "nomadService nomadServices nomadVar nomadVarExists nomadVarList nomadVarListSafe",
        "the function needs Nomad, which is not supported",
    ),
    (
        "sockaddr spew_dump spew_printf spew_sdump spew_sprintf sprig_ago sprig_buildCustomCert \
         sprig_decryptAES sprig_derivePassword sprig_durationRound sprig_encryptAES sprig_genCA \
         sprig_genCAWithKey sprig_genPrivateKey sprig_genSelfSignedCert \
         sprig_genSelfSignedCertWithKey sprig_genSignedCert sprig_genSignedCertWithKey \
         sprig_mustDateModify sprig_mustToDate sprig_must_date_modify sprig_semver \
         sprig_semverCompare sprig_toDate sprig_unixEpoch sprig_urlJoin",
        "this function of Vault Agent is not supported",
    ),
];

#[derive(Clone, Copy)]
enum Function {
    Pure(fn(&Call<'_>) -> Outcome),
    Hosted(fn(&Host, &Call<'_>) -> Outcome),
}

static ALL: LazyLock<BTreeMap<String, (&str, Function)>> = LazyLock::new(|| {
    let mut all = BTreeMap::new();
    let mut add = |prefix: &str, names: &str, signature: &'static str, function: Function| {
        for name in names.split(' ') {
            all.insert(format!("{prefix}{name}"), (signature, function));
        }
    };
    let plain = [consul::ALL, arithmetic::ALL, maps::ALL, patterns::ALL];
    for (prefix, tables) in [("", plain.as_slice()), ("sprig_", sprig::TABLES)] {
        for (names, signature, function) in tables.concat() {
            add(prefix, names, signature, Function::Pure(function));
        }
    }
    for (names, signature, function) in [host::ALL, maps::SCRATCH, secrets::ALL].concat() {
        add("", names, signature, Function::Hosted(function));
    }
    all
});

/// The functions. Parsing needs no host.
pub(super) struct Library<'a>(pub(super) Option<&'a Host>);

impl Functions for Library<'_> {
    fn signature(&self, name: &str) -> Option<&'static str> {
        ALL.get(name).map(|(signature, _)| *signature)
    }

    fn call(&self, name: &str, call: &Call<'_>) -> Outcome {
        let (Some((_, function)), Some(host)) = (ALL.get(name), self.0) else {
            return Err(self.why_unknown(name).into());
        };
        let mut denied = host.source.denied.iter();
        if denied.any(|pattern| matches(pattern, name)) {
            return Err("the function is disabled by function_denylist".into());
        }
        let value = match function {
            Function::Pure(function) => function(call)?,
            Function::Hosted(function) => function(host, call)?,
        };
        // Functions whose result can be far larger than their arguments also charge in advance.
        call.budget().charge(match &value {
            Value::Text(text) => text.len(),
            Value::List(list) => list.items.len(),
            _ => 0,
        })?;
        Ok(value)
    }

    fn why_unknown(&self, name: &str) -> &'static str {
        let is_listed = |names: &str| names.split(' ').any(|one| one == name);
        match REFUSED.iter().find(|(names, _)| is_listed(names)) {
            Some((_, why)) => why,
            None if ALL.contains_key(&format!("sprig_{name}")) => {
                "there is no such function; those of Sprig have the prefix sprig_"
            }
            None => "there is no such function",
        }
    }
}

fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('*') else {
        return pattern == name;
    };
    let rest = name.strip_prefix(start);
    rest.is_some_and(|rest| (0..=rest.len()).any(|at| matches(pattern, &rest[at..])))
}

/// The result of a function that did not fail.
pub(super) fn done(value: impl Into<Value>) -> Outcome {
    Ok(value.into())
}

/// An argument that is a length or a count.
pub(super) fn count(call: &Call<'_>, at: usize) -> Result<usize, &'static str> {
    usize::try_from(call.int(at)).map_err(|_| "a number is negative")
}

/// A value as `%v` prints it.
pub(super) fn printed(call: &Call<'_>, value: &Value) -> Result<Vec<u8>, &'static str> {
    let mut printer = call.printer();
    printer.print(std::slice::from_ref(value))?;
    Ok(printer.finish())
}

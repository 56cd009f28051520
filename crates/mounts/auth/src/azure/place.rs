//! Where a client runs, and whether a role admits that place.
//!
//! Many machines can share a user-assigned identity. So a token that names its resource logs in only as that resource,
//! whatever else has the identity. Names are compared whole.

use super::role::{Bound, contains};
use super::token::Identity;
use super::unavailable;
use crate::requests::invalid;
use crate::short;
use holdfast_connectors::azure::{Api, Resource, ResourceId, Tenant};
use holdfast_connectors::http::Error;
use holdfast_contract::{BoxFuture, Context, Fields, Lookup, LookupError, Refusal, Work};

/// What is known about a place. The other members are empty.
#[derive(Default)]
pub(super) struct Place {
    subscription: String,
    group: String,
    machine: String,
    scale_set: String,
    location: String,
    /// The ID, as written and parsed.
    resource: Option<(String, ResourceId)>,
}

#[derive(Clone, PartialEq)]
struct Read(Tenant, ResourceId);

impl Lookup for Read {
    type Answer = Option<Resource>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async {
            let client = self.0.client(Api::Management).await.map_err(unavailable)?;
            client.resource(&self.1).await.map_err(unavailable)
        })
    }
}

/// Finds the resource group that contains a user-assigned identity.
#[derive(Clone, PartialEq)]
struct FindGroup {
    tenant: Tenant,
    subscription: String,
    groups: Vec<String>,
    principal: String,
}

impl FindGroup {
    /// A group that cannot be read matters only if no other one contains the identity.
    async fn find(&self) -> Result<Option<String>, Error> {
        let client = self.tenant.client(Api::Management).await?;
        let mut result = Ok(None);
        for group in &self.groups {
            let found = client.has_identity(&self.subscription, group, &self.principal);
            match found.await {
                Ok(true) => return Ok(Some(group.clone())),
                Ok(false) => {}
                Err(why) => result = Err(why),
            }
        }
        result
    }
}

impl Lookup for FindGroup {
    type Answer = Option<String>;
    const WORK: Work = Work::Network;

    fn run(&self) -> BoxFuture<'_, Result<Self::Answer, LookupError>> {
        Box::pin(async { self.find().await.map_err(unavailable) })
    }
}

fn is_same(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other)
}

impl Place {
    /// What a client says.
    pub(super) fn given(fields: &Fields) -> Result<Self, Refusal> {
        let text =
            |name: &str| short(name, fields.text(name).unwrap_or_default()).map(str::to_owned);
        let resource = match fields.text("resource_id").unwrap_or_default() {
            "" => None,
            written => {
                let form = "must have the form /subscriptions/ID/resourceGroups/GROUP/providers/PROVIDER/TYPE/NAME";
                let id = ResourceId::parse(written)
                    .ok_or_else(|| Refusal::field("resource_id", form))?;
                Some((written.to_owned(), id))
            }
        };
        Ok(Self {
            subscription: text("subscription_id")?,
            group: text("resource_group_name")?,
            machine: text("vm_name")?,
            scale_set: text("vmss_name")?,
            location: String::new(),
            resource,
        })
    }

    /// What an ID says.
    fn of(id: &ResourceId) -> Self {
        Self {
            subscription: id.subscription().to_owned(),
            group: id.group().to_owned(),
            machine: id.machine().unwrap_or_default().to_owned(),
            scale_set: id.scale_set().unwrap_or_default().to_owned(),
            location: String::new(),
            resource: Some((String::new(), id.clone())),
        }
    }

    /// The metadata of a login. Policy templates can use it, so it has only the values that `found` has too.
    pub(super) fn confirmed_by(&self, found: &Self) -> Vec<(String, String)> {
        let mut pairs = Vec::new();
        for (name, given, actual, is_always_there) in [
            ("subscription_id", &self.subscription, &found.subscription, true),
            ("resource_group_name", &self.group, &found.group, true),
            ("vm_name", &self.machine, &found.machine, false),
            ("vmss_name", &self.scale_set, &found.scale_set, false),
        ] {
            if !given.is_empty() && is_same(given, actual) {
                pairs.push((name.to_owned(), given.clone()));
            } else if is_always_there {
                pairs.push((name.to_owned(), String::new()));
            }
        }
        if let (Some((written, given)), Some((_, actual))) = (&self.resource, &found.resource)
            && actual.is_within(given)
        {
            pairs.push(("resource_id".to_owned(), written.clone()));
        }
        pairs
    }

    fn names_machine(&self) -> bool {
        !self.machine.is_empty() || !self.scale_set.is_empty()
    }

    fn has_group_of(&self, id: &ResourceId) -> bool {
        is_same(&self.subscription, id.subscription()) && is_same(&self.group, id.group())
    }
}

/// Finds the client's place, and checks it against the role. Azure is asked only if the role restricts the place.
pub(super) fn check(
    ctx: &mut Context<'_>,
    tenant: &Tenant,
    bound: &Bound,
    identity: &Identity,
    given: &Place,
) -> Result<Place, Refusal> {
    let origin = ResourceId::parse(&identity.origin);
    if !bound.restricts_place() {
        return Ok(origin.as_ref().map(Place::of).unwrap_or_default());
    }
    if given.subscription.is_empty() || given.group.is_empty() {
        return Err(invalid("subscription_id and resource_group_name are required"));
    }
    // Each way to find the place stays in this subscription.
    admit(&bound.subscriptions, &given.subscription, "subscription")?;
    let mut search = Search { ctx, tenant, principal: &identity.principal, given };
    let found = match origin {
        Some(host) if !host.is_identity() => search.on_host(&host)?,
        None if !identity.origin.is_empty() => {
            return Err(invalid("the resource ID in the token has an unknown form"));
        }
        _ => search.without_host(&bound.groups)?,
    };
    admit(&bound.groups, &found.group, "resource group")?;
    admit(&bound.scale_sets, &found.scale_set, "scale set")?;
    admit(&bound.locations, &found.location, "location")?;
    Ok(found)
}

/// An empty list admits everything. Any other refuses a value that is not known.
fn admit(list: &[String], value: &str, what: &str) -> Result<(), Refusal> {
    if list.is_empty() || contains(list, value) {
        return Ok(());
    }
    Err(invalid(&format!("{what} not authorized")))
}

struct Search<'a, 'b> {
    ctx: &'a mut Context<'b>,
    tenant: &'a Tenant,
    principal: &'a str,
    given: &'a Place,
}

impl Search<'_, '_> {
    /// The resource, if it exists and has the client's identity.
    fn read(&mut self, id: &ResourceId) -> Result<Option<Resource>, Refusal> {
        let found = self.ctx.lookup(&Read(self.tenant.clone(), id.clone()))?;
        let found = (*found).clone();
        Ok(found.filter(|found| contains(&found.principals, self.principal)))
    }

    /// For a token that names the resource on which its client runs.
    fn on_host(&mut self, host: &ResourceId) -> Result<Place, Refusal> {
        let given = self.given;
        let mismatch = |field: &str| {
            Refusal::field(
                field,
                "does not match the token's claims; unlike Vault, Holdfast compares whole names: name the resource on which the client runs",
            )
        };
        if !given.has_group_of(host) {
            return Err(mismatch("subscription_id, resource_group_name"));
        }
        let mut place = Place::of(host);
        let target = if !given.scale_set.is_empty() {
            // The token of a flexible instance names only the machine.
            if host.machine().is_none() && !is_same(&given.scale_set, &place.scale_set) {
                return Err(mismatch("vmss_name"));
            }
            host.top_level()
        } else if !given.machine.is_empty() {
            if !is_same(&given.machine, &place.machine) {
                return Err(mismatch("vm_name"));
            }
            host.top_level()
        } else {
            let (_, id) = given
                .resource
                .as_ref()
                .ok_or_else(|| invalid("one of vm_name, vmss_name and resource_id is required"))?;
            if !host.is_within(id) {
                return Err(mismatch("resource_id"));
            }
            id.clone()
        };
        let resource = self.read(&target)?.ok_or_else(|| {
            invalid("the resource does not exist any more, or does not have the token's identity")
        })?;
        if let Some(set) = resource.scale_set.filter(|set| given.has_group_of(set)) {
            place.scale_set = set.scale_set().unwrap_or_default().to_owned();
        }
        if !given.scale_set.is_empty() && !is_same(&given.scale_set, &place.scale_set) {
            return Err(Refusal::field(
                "vmss_name",
                "is not the scale set of the machine, which Vault does not check; name that one, or send vm_name",
            ));
        }
        place.location = resource.location;
        Ok(place)
    }

    /// For other tokens, such as those of AKS workload identities. Their place is a resource that has the identity, or
    /// else the identity's own resource group. It has no location and no scale set.
    fn without_host(&mut self, bound_groups: &[String]) -> Result<Place, Refusal> {
        let given = self.given;
        if given.names_machine() {
            return Err(invalid(
                "the token's claims name no machine; leave out vm_name and vmss_name",
            ));
        }
        let mut place = Place {
            subscription: given.subscription.clone(),
            group: given.group.clone(),
            ..Place::default()
        };
        if let Some((_, id)) = given.resource.as_ref().filter(|(_, id)| !id.is_identity()) {
            if !given.has_group_of(id) {
                let text = "does not match subscription_id and resource_group_name";
                return Err(Refusal::field("resource_id", text));
            }
            if self.read(id)?.is_some() {
                place.resource.clone_from(&given.resource);
                return Ok(place);
            }
        }
        let question = FindGroup {
            tenant: self.tenant.clone(),
            subscription: given.subscription.clone(),
            groups: match bound_groups {
                [] => vec![given.group.clone()],
                groups => groups.to_vec(),
            },
            principal: self.principal.to_owned(),
        };
        let group = (*self.ctx.lookup(&question)?).clone();
        place.group = group.ok_or_else(|| {
            invalid("the token is not that of a managed identity in an authorized resource group; unlike Vault, Holdfast needs the identity in a bound group, or assigned to the resource_id in one")
        })?;
        Ok(place)
    }
}

//! Entities, groups and their aliases. The items are described in `identity/import.rs`.

use super::protobuf::{Alias, Entity, Group, LocalAliases, milliseconds, unpack};
use super::{is_of, mfa};
use crate::Error;
use crate::item::Out;
use crate::source::{Mount, Namespace};
use crate::view::View;
use data_encoding::BASE64URL_NOPAD;
use holdfast_types::CanonPath;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// The labels and imports of names and aliases.
struct Owner {
    kind: &'static str,
    names: (&'static str, &'static str),
    aliases: (&'static str, &'static str),
}

const ENTITY: Owner = Owner {
    kind: "entity",
    names: ("entity names", "entity-name"),
    aliases: ("entity aliases", "entity-alias"),
};
const GROUP: Owner = Owner {
    kind: "group",
    names: ("group names", "group-name"),
    aliases: ("group aliases", "group-alias"),
};

/// Digests of the IDs and names so far. Bugs in Vault have left duplicates and dangling references in its storage.
#[derive(Default)]
struct Seen(BTreeSet<[u8; 16]>);

impl Seen {
    fn digest(parts: &[&str]) -> [u8; 16] {
        let mut short = [0; 16];
        short.copy_from_slice(&Sha256::digest(parts.join("\0"))[..16]);
        short
    }

    /// Whether it is new.
    fn add(&mut self, parts: &[&str]) -> bool {
        self.0.insert(Self::digest(parts))
    }

    fn has(&self, parts: &[&str]) -> bool {
        self.0.contains(&Self::digest(parts))
    }
}

struct Conversion<'a> {
    namespace: &'a Namespace<'a>,
    /// The auth methods by accessor.
    mounts: BTreeMap<&'a str, &'a Mount<'a>>,
    seen: Seen,
    /// Numbers of aliases that stay behind, by the accessor of their mount.
    left: BTreeMap<String, u64>,
    /// The identity templates in the namespace's policies, without their braces.
    templates: BTreeSet<String>,
    /// Whether a policy may deny a path with the name of an entity.
    denies_by_name: bool,
}

pub(super) fn convert(
    namespace: &Namespace<'_>,
    view: &View<'_>,
    methods: &BTreeSet<String>,
    out: &mut Out<'_>,
) -> Result<(), Error> {
    let mounts = namespace.mounts.iter().filter(|mount| mount.path.starts_with("auth/"));
    let mut all = Conversion {
        namespace,
        mounts: mounts.map(|mount| (mount.accessor.as_str(), mount)).collect(),
        seen: Seen::default(),
        left: BTreeMap::new(),
        templates: BTreeSet::new(),
        denies_by_name: false,
    };
    let policies = namespace.view.below("sys/policy/");
    // The conversion of policies reports those that cannot be read.
    let text = |name: &str| policies.record(name).ok()??.text("Raw").ok();
    for text in policies.names("").filter_map(text) {
        all.denies_by_name |= text.contains("identity.entity.name") && text.contains("deny");
        let found = text.split("{{").filter_map(|it| it.split_once("}}"));
        all.templates.extend(found.map(|it| it.0.trim().to_owned()));
    }
    each(view, "packer/buckets/", out, |entity: Entity, out| {
        out.attempt(&format!("entity {}", entity.id), |out| {
            all.entity(&entity, out)?;
            mfa::enrollments(namespace, methods, &entity, out)
        })
    })?;
    each(view, "packer/local-aliases/buckets/", out, |local: LocalAliases, out| {
        for alias in &local.aliases {
            if all.seen.has(&[ENTITY.kind, &alias.canonical_id]) {
                all.alias(&ENTITY, &alias.canonical_id, alias, out)?;
            }
        }
        Ok(())
    })?;
    each(view, "packer/group/buckets/", out, |group: Group, out| {
        out.attempt(&format!("group {}", group.id), |out| all.group(&group, out))
    })?;
    each(view, "packer/group/buckets/", out, |group: Group, out| all.members(&group, out))?;
    for (accessor, count) in &all.left {
        match all.mounts.get(accessor.as_str()) {
            Some(mount) => out.omit(
                &format!("aliases on {} ({count})", mount.path),
                "the auth method does not move; its external groups keep their members, but no login updates them",
            ),
            None => out.note(
                &format!("aliases with the accessor {accessor} ({count})"),
                "their auth method was disabled, so no login can use them",
            ),
        }
    }
    Ok(())
}

/// Converts the messages in all buckets below a prefix.
fn each<T: prost::Message + Default>(
    view: &View<'_>,
    prefix: &str,
    out: &mut Out<'_>,
    mut convert: impl FnMut(T, &mut Out<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    for number in view.names(prefix) {
        let key = format!("{prefix}{number}");
        out.attempt_restriction(&key, |out| {
            for message in unpack::<T>(view, &key)? {
                out.attempt_restriction(&key, |out| convert(message?, out))?;
            }
            Ok(())
        })?;
    }
    Ok(())
}

impl Conversion<'_> {
    fn admit(&mut self, owner: &Owner, id: &str, namespace_id: &str) -> Result<(), Error> {
        let why = if !is_of(self.namespace, namespace_id) {
            "it is stored outside its namespace"
        } else if !self.seen.add(&[owner.kind, id]) {
            "it is stored twice, and only the first copy moves"
        } else {
            return Ok(());
        };
        Err(Error::Record(why.to_owned()))
    }

    fn entity(&mut self, entity: &Entity, out: &mut Out<'_>) -> Result<(), Error> {
        self.admit(&ENTITY, &entity.id, &entity.namespace_id)?;
        let escapes = self.denies_by_name
            && self.seen.has(&[ENTITY.names.1, &alias_digest(entity.name.trim())]);
        if escapes {
            let why =
                "it is disabled, because it loses its name and a policy may deny paths by name";
            out.omit(&format!("entity {}", entity.id), why);
        }
        let data = json!({
            "fields": {
                "metadata": entity.metadata,
                "policies": entity.policies,
                "disabled": entity.disabled || escapes,
                "external_id": entity.external_id,
            },
            "created_ms": milliseconds(entity.created),
            "updated_ms": milliseconds(entity.updated),
            "merged": entity.merged,
        });
        out.import("entities", "entity", &entity.id, data)?;
        self.name(&ENTITY, &entity.id, &entity.name, out)?;
        for alias in &entity.aliases {
            self.alias(&ENTITY, &entity.id, alias, out)?;
            let metadata = alias.metadata.iter();
            let values = metadata.map(|(key, value)| (format!("metadata.{key}"), value));
            for (part, value) in values.chain([("name".to_owned(), &alias.name)]) {
                let template = format!("identity.entity.aliases.{}.{part}", alias.mount_accessor);
                if value.contains('/') && self.templates.contains(&template) {
                    let why = "it contains a slash, so a policy's path needs metadata with `| segments N`; see the guide to policies";
                    out.note(&format!("{template} of entity {}", entity.id), why);
                }
            }
        }
        Ok(())
    }

    fn group(&mut self, group: &Group, out: &mut Out<'_>) -> Result<(), Error> {
        self.admit(&GROUP, &group.id, &group.namespace_id)?;
        let kind = if group.kind.is_empty() { "internal" } else { group.kind.as_str() };
        let data = json!({
            "fields": { "type": kind, "metadata": group.metadata, "policies": group.policies },
            "created_ms": milliseconds(group.created),
            "updated_ms": milliseconds(group.updated),
            "changes": group.modify_index,
        });
        out.import("groups", "group", &group.id, data)?;
        self.name(&GROUP, &group.id, &group.name, out)?;
        match &group.alias {
            Some(alias) => self.alias(&GROUP, &group.id, alias, out),
            None => Ok(()),
        }
    }

    fn name(
        &mut self,
        owner: &Owner,
        id: &str,
        name: &str,
        out: &mut Out<'_>,
    ) -> Result<(), Error> {
        let kind = owner.kind;
        if self.seen.add(&[owner.names.1, &alias_digest(name.trim())]) {
            return out.import(owner.names.0, owner.names.1, &format!("{id}/{name}"), json!({}));
        }
        out.omit(
            &format!("name {name} of {kind} {id}"),
            &format!("another {kind} has this name, perhaps in another case, so this one is called {kind}_{id}"),
        );
        Ok(())
    }

    fn alias(
        &mut self,
        owner: &Owner,
        id: &str,
        alias: &Alias,
        out: &mut Out<'_>,
    ) -> Result<(), Error> {
        let (label, import) = owner.aliases;
        let accessor = alias.mount_accessor.as_str();
        // A local alias can also be in its entity's record.
        if !self.seen.add(&[import, id, &alias.id]) {
            return Ok(());
        }
        let mount = self.mounts.get(accessor).copied();
        let Some(mount) = mount.filter(|mount| mount.kind == "token" || mount.is_known_method())
        else {
            *self.left.entry(accessor.to_owned()).or_default() += 1;
            return Ok(());
        };
        let data = json!({
            "fields": {
                "name": alias.name,
                "mount_accessor": accessor,
                "custom_metadata": alias.custom_metadata,
                "external_id": alias.external_id,
                "issuer": alias.issuer,
            },
            "mount": mount.path,
            "metadata": alias.metadata,
            "created_ms": milliseconds(alias.created),
            "updated_ms": milliseconds(alias.updated),
        });
        out.import(label, import, &format!("{id}/{}", alias_key(alias)), data)
    }

    /// Deleted entities and groups can remain in the lists, where they mean nothing.
    fn members(&mut self, group: &Group, out: &mut Out<'_>) -> Result<(), Error> {
        let id = group.id.as_str();
        if !self.seen.has(&[GROUP.kind, id]) || !self.seen.add(&["members", id]) {
            return Ok(());
        }
        for parent in BTreeSet::from_iter(&group.parents) {
            if self.seen.has(&[GROUP.kind, parent]) {
                out.import("member groups", "member-group", &format!("{parent}/{id}"), json!({}))?;
            }
        }
        let data = json!({ "alias": group.alias.as_ref().map(alias_key) });
        let mut unknown = 0_u64;
        for member in BTreeSet::from_iter(&group.members) {
            if self.seen.has(&[ENTITY.kind, member]) {
                out.import("group members", "member", &format!("{id}/{member}"), data.clone())?;
            } else {
                unknown += 1;
            }
        }
        if unknown > 0 {
            out.note(
                &format!("members of group {} ({unknown})", group.name),
                "they were deleted or are entities of another namespace, and are no members here",
            );
        }
        Ok(())
    }
}

/// The same for all names that Holdfast takes for one alias. `holdfast-identity` computes it too.
#[must_use]
pub fn alias_digest(name: &str) -> String {
    let lower: String = name.chars().flat_map(|c| c.to_lowercase().take(1)).collect();
    BASE64URL_NOPAD.encode(&Sha256::digest(CanonPath::normalise(&lower).as_bytes()))
}

/// The name is hashed, because that of an AppRole alias is the role ID.
fn alias_key(alias: &Alias) -> String {
    let hash = Sha256::digest(format!("{}/{}", alias.mount_accessor, alias.name));
    format!("{}/{}", alias.id, BASE64URL_NOPAD.encode(&hash[..9]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::Storage;
    use crate::{Item, Remark, Sink};
    use zeroize::Zeroizing;

    struct Empty;

    impl Storage for Empty {
        fn get(&self, _: &str) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
            Ok(None)
        }

        fn keys<'a>(&'a self, _: &str) -> Box<dyn Iterator<Item = &'a str> + 'a> {
            Box::new(std::iter::empty())
        }

        fn mark(&self, _: &str) {}
    }

    #[derive(Default)]
    struct Lines(Vec<String>);

    impl Sink for Lines {
        fn item(&mut self, item: Item) -> Result<(), Error> {
            self.0.push(item.label.to_owned());
            Ok(())
        }

        fn omit(&mut self, omission: Remark) {
            self.0.push(omission.what);
        }

        fn note(&mut self, note: Remark) {
            self.0.push(note.what);
        }
    }

    #[test]
    fn first_duplicate_keeps_its_name() {
        let view = View::new(&Empty, "");
        let mount = Mount {
            path: "auth/people/".to_owned(),
            kind: "userpass".to_owned(),
            accessor: "acc".to_owned(),
            backend_aware_uuid: String::new(),
            version: String::new(),
            is_plugin: false,
            view: view.clone(),
        };
        let namespace =
            Namespace { id: "root".to_owned(), path: String::new(), view, mounts: Vec::new() };
        let mut all = Conversion {
            namespace: &namespace,
            mounts: BTreeMap::from([("acc", &mount)]),
            seen: Seen::default(),
            left: BTreeMap::new(),
            templates: ["identity.entity.aliases.acc.name".to_owned()].into(),
            denies_by_name: true,
        };
        let mut lines = Lines::default();
        for (id, name) in [("1", "ann"), ("2", "Ann"), ("3", "a/b")] {
            let (id, name) = (id.to_owned(), name.to_owned());
            let alias = Alias {
                id: format!("a{id}"),
                name: name.clone(),
                mount_accessor: "acc".to_owned(),
                ..Alias::default()
            };
            let entity = Entity { id, name, aliases: vec![alias], ..Entity::default() };
            all.entity(&entity, &mut Out::new(&mut lines, "", "")).unwrap();
        }
        assert_eq!(lines.0[..3], ["entities", "entity names", "entity aliases"]);
        assert!(lines.0.last().unwrap().ends_with("acc.name of entity 3"));
        assert_eq!(lines.0[3..6], ["entity 2", "entities", "name Ann of entity 2"]);
    }
}

//! Identity templates: `{{identity.entity.name}}` stands for a value that belongs to the caller.
//!
//! Values are inserted as literals. A value that could act as a pattern is not used; see [`Template::fill`].

use crate::{Group, Identity};
use std::cell::Cell;

/// Maximum number of bytes that identity templates insert into all policies of one caller.
const POLICY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum number of bytes that identity templates insert into one secrets engine setting.
const SETTING_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of path components that an identity template can ask for with `| components N`.
const COMPONENTS_MAX: usize = 32;

/// The values of a caller, with a limit on the bytes that are inserted. A value beyond the limit counts as missing, so a
/// rule that grants matches nothing and a rule that denies applies.
pub struct Substitution<'a> {
    identity: Option<&'a Identity>,
    bytes_left: Cell<usize>,
}

impl<'a> Substitution<'a> {
    pub const fn for_policies(identity: Option<&'a Identity>) -> Self {
        Self { identity, bytes_left: Cell::new(POLICY_BYTES_MAX) }
    }

    pub const fn for_setting(identity: Option<&'a Identity>) -> Self {
        Self { identity, bytes_left: Cell::new(SETTING_BYTES_MAX) }
    }

    /// Whether no template has a value.
    pub const fn is_empty(&self) -> bool {
        self.identity.is_none()
    }

    fn value(&self, selector: &Selector) -> Option<&'a str> {
        let value = selector.value(self.identity?)?;
        let left = self.bytes_left.get().checked_sub(value.len())?;
        self.bytes_left.set(left);
        Some(value)
    }
}

/// A text with templates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Template {
    /// Each selector with the text before it.
    parts: Vec<(String, Selector, Components)>,
    /// The text after the last selector.
    tail: String,
}

/// Whether a value is a path, in which `/` is not forbidden.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Components {
    Unspecified,
    /// `| components N`. With a fixed number, no caller's path lies below that of another.
    Exactly(usize),
    Any,
}

impl Components {
    fn admits(self, value: &str, forbidden: &[char]) -> bool {
        let is_usable = |text: &str| {
            !text.is_empty() && !text.contains(|c: char| c.is_control() || forbidden.contains(&c))
        };
        let mut components = value.split('/');
        match self {
            Self::Unspecified => is_usable(value),
            Self::Exactly(count) if components.clone().count() != count => false,
            _ => {
                components.all(|component| is_usable(component) && !matches!(component, "." | ".."))
            }
        }
    }
}

/// What a template stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Selector {
    /// `identity.entity.…`
    Entity(Part),
    /// `identity.entity.aliases.<mount accessor>.…`
    Alias(String, Part),
    /// `identity.groups.ids.<id>.…`
    GroupById(String, Part),
    /// `identity.groups.names.<name>.…`
    GroupByName(String, Part),
}

/// A property of an entity, an alias or a group.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Id,
    Name,
    Metadata(String),
    CustomMetadata(String),
}

/// A template is not closed, or its name is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unlike Vault, Holdfast refuses unknown templates: a template must be {{{{identity.entity.…}}}} or {{{{identity.groups.…}}}}, ending in id, name or metadata.<key>; only metadata can be followed by `| segments N`, with N from 1 to {COMPONENTS_MAX}"
)]
pub struct TemplateError;

impl Template {
    /// Parses a text. `None` if it contains no template.
    pub fn parse(text: &str) -> Result<Option<Self>, TemplateError> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("{{") {
            let (name, tail) = after.split_once("}}").ok_or(TemplateError)?;
            // With its modifier, the name must be that of a metadata key. An older node then finds no value, and fails closed.
            let mut selector = Selector::parse(name.trim()).ok_or(TemplateError)?;
            let mut components = Components::Unspecified;
            if let Some((name, modifier)) = name.rsplit_once('|')
                && let Some(count) = modifier.trim_start().strip_prefix("segments ")
            {
                let count =
                    count.trim().parse().ok().filter(|count| (1..=COMPONENTS_MAX).contains(count));
                components = Components::Exactly(count.ok_or(TemplateError)?);
                selector = Selector::parse(name.trim()).ok_or(TemplateError)?;
            }
            parts.push((before.to_owned(), selector, components));
            rest = tail;
        }
        let tail = rest.to_owned();
        Ok((!parts.is_empty()).then_some(Self { parts, tail }))
    }

    /// Lets an administrator's value before the final glob of a pattern be a path. It then names a part of the subtree
    /// that its first component would name.
    pub fn allow_subtree(&mut self) {
        if let Some((_, selector, components @ Components::Unspecified)) = self.parts.last_mut()
            && selector.is_administered()
            && matches!(self.tail.as_str(), "/*" | "*")
        {
            *components = Components::Any;
        }
    }

    /// Whether the whole text is one value that only the identity API writes.
    pub fn is_administered_value(&self) -> bool {
        self.tail.is_empty()
            && matches!(&self.parts[..], [(before, selector, _)] if before.is_empty() && selector.is_administered())
    }

    /// The text in pieces, with the caller's values. A piece is `None` where the caller has no value, or one that is
    /// empty or contains a control character or one of the `forbidden` characters.
    pub fn fill<'a>(
        &'a self,
        values: &'a Substitution<'a>,
        forbidden: &'static [char],
    ) -> impl Iterator<Item = Option<&'a str>> {
        let pieces = self.parts.iter().flat_map(move |(before, selector, components)| {
            let usable = |value: &&str| components.admits(value, forbidden);
            [Some(before.as_str()), values.value(selector).filter(usable)]
        });
        pieces.chain([Some(self.tail.as_str())])
    }

    /// The text with the same replacement for every template, or for each of its components.
    pub fn with_each(&self, replacement: &str) -> String {
        let parts = self.parts.iter();
        let pieces = parts.map(|(before, _, components)| match components {
            Components::Exactly(count) => {
                format!("{before}{}", vec![replacement; *count].join("/"))
            }
            _ => format!("{before}{replacement}"),
        });
        pieces.chain([self.tail.clone()]).collect()
    }
}

impl Selector {
    /// Whether only the identity API writes the value. Names and alias metadata can come from a login.
    const fn is_administered(&self) -> bool {
        match self {
            Self::Alias(_, part) => matches!(part, Part::CustomMetadata(_)),
            Self::Entity(part) | Self::GroupById(_, part) | Self::GroupByName(_, part) => {
                matches!(part, Part::Metadata(_))
            }
        }
    }

    fn parse(name: &str) -> Option<Self> {
        let name = name.strip_prefix("identity.")?;
        if let Some(alias) = name.strip_prefix("entity.aliases.") {
            let (accessor, part) = alias.split_once('.')?;
            return Some(Self::Alias(accessor.to_owned(), Part::parse(part)?));
        }
        let part = |text: &str| {
            let part = Part::parse(text);
            part.filter(|part| !matches!(part, Part::CustomMetadata(_)))
        };
        if let Some(text) = name.strip_prefix("entity.") {
            return part(text).map(Self::Entity);
        }
        if let Some(group) = name.strip_prefix("groups.ids.") {
            let (id, text) = group.split_once('.')?;
            return Some(Self::GroupById(id.to_owned(), part(text)?));
        }
        // Names of groups can contain dots.
        let group = name.strip_prefix("groups.names.")?;
        let end = group.find(".metadata.").or_else(|| group.rfind('.'));
        let (name, text) = group.split_at_checked(end.filter(|end| *end > 0)?)?;
        let part = part(text.strip_prefix('.')?)?;
        Some(Self::GroupByName(name.to_owned(), part))
    }

    fn value<'a>(&self, identity: &'a Identity) -> Option<&'a str> {
        let of_group = |part: &Part, matching: &dyn Fn(&&'a Group) -> bool| {
            let group = only(identity.groups.iter().filter(matching))?;
            part.of(&group.id, &group.name, &group.metadata, &[])
        };
        match self {
            Self::Entity(part) => part.of(&identity.id, &identity.name, &identity.metadata, &[]),
            Self::Alias(accessor, part) => {
                let aliases = identity.aliases.iter();
                let alias = only(aliases.filter(|alias| alias.mount_accessor == *accessor))?;
                let metadata: &[_] = match part {
                    Part::Metadata(_) => alias.metadata.get(),
                    _ => &[],
                };
                part.of(&alias.id, &alias.name, metadata, &alias.custom_metadata)
            }
            Self::GroupById(id, part) => of_group(part, &|group| group.id == *id),
            Self::GroupByName(name, part) => of_group(part, &|group| group.name == *name),
        }
    }
}

impl Part {
    fn parse(text: &str) -> Option<Self> {
        let key = |key: &str| (!key.is_empty()).then(|| key.to_owned());
        match text {
            "id" => Some(Self::Id),
            "name" => Some(Self::Name),
            _ => match text.strip_prefix("metadata.") {
                Some(rest) => key(rest).map(Self::Metadata),
                None => key(text.strip_prefix("custom_metadata.")?).map(Self::CustomMetadata),
            },
        }
    }

    fn of<'a>(
        &self,
        id: &'a str,
        name: &'a str,
        metadata: &'a [(String, String)],
        custom: &'a [(String, String)],
    ) -> Option<&'a str> {
        let find = |pairs: &'a [(String, String)], key: &str| {
            let pair = only(pairs.iter().filter(|(known, _)| known == key))?;
            Some(pair.1.as_str())
        };
        match self {
            Self::Id => Some(id),
            Self::Name => Some(name),
            Self::Metadata(key) => find(metadata, key),
            Self::CustomMetadata(key) => find(custom, key),
        }
    }
}

/// The only item. Of several, none is the right one.
fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let first = items.next()?;
    items.next().is_none().then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Alias;

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        pairs.iter().map(owned).collect()
    }

    fn alias(accessor: &str, name: &str) -> Alias {
        Alias {
            id: format!("id-of-{name}"),
            mount_accessor: accessor.to_owned(),
            name: name.to_owned(),
            metadata: pairs(&[("ns", "web")]).into(),
            custom_metadata: pairs(&[("cost.centre", "7")]),
        }
    }

    fn filled(text: &str) -> Option<String> {
        let group = |id: &str, name: &str| Group {
            id: id.to_owned(),
            name: name.to_owned(),
            metadata: pairs(&[("region", "eu")]),
        };
        let identity = Identity {
            id: "e-1".to_owned(),
            name: "ann".to_owned(),
            metadata: pairs(&[("team.a", "red"), ("glob", "*"), ("none", "")]),
            aliases: vec![alias("auth_a", "one"), alias("auth_b", "x"), alias("auth_b", "y")],
            groups: vec![group("g-1", "dev.ops")],
            policies: Vec::new(),
        };
        let template = Template::parse(text).unwrap().expect("a template");
        let values = Substitution::for_setting(Some(&identity));
        template.fill(&values, &['*']).collect()
    }

    #[test]
    fn every_selector_finds_its_value() {
        for (text, expected) in [
            ("a/{{identity.entity.id}}/b", "a/e-1/b"),
            ("{{ identity.entity.name }}", "ann"),
            ("{{identity.entity.metadata.team.a}}", "red"),
            ("{{identity.entity.aliases.auth_a.id}}", "id-of-one"),
            ("{{identity.entity.aliases.auth_a.name}}", "one"),
            ("{{identity.entity.aliases.auth_a.metadata.ns}}", "web"),
            ("{{identity.entity.aliases.auth_a.custom_metadata.cost.centre}}", "7"),
            ("{{identity.groups.ids.g-1.name}}", "dev.ops"),
            ("{{identity.groups.ids.g-1.metadata.region}}", "eu"),
            ("{{identity.groups.names.dev.ops.id}}", "g-1"),
            ("{{identity.groups.names.dev.ops.metadata.region}}", "eu"),
            ("{{identity.entity.id}}-{{identity.entity.name}}", "e-1-ann"),
        ] {
            assert_eq!(filled(text).as_deref(), Some(expected), "{text}");
        }
    }

    #[test]
    fn missing_ambiguous_and_forbidden_values_are_not_used() {
        for text in [
            "{{identity.entity.metadata.other}}",
            "{{identity.entity.metadata.none}}",
            "{{identity.entity.metadata.glob}}",
            "{{identity.entity.aliases.auth_b.name}}",
            "{{identity.entity.aliases.auth_c.name}}",
            "{{identity.groups.ids.g-2.name}}",
        ] {
            assert_eq!(filled(text), None, "{text}");
        }
        let template = Template::parse("{{identity.entity.id}}").unwrap().unwrap();
        let nobody = Substitution::for_policies(None);
        assert!(template.fill(&nobody, &[]).any(|piece| piece.is_none()));
    }

    #[test]
    fn unknown_templates_are_rejected() {
        for text in [
            "{{identity.entity.id",
            "{{}}",
            "{{name}}",
            "{{identity.entity.age}}",
            "{{identity.entity.metadata.}}",
            "{{identity.entity.custom_metadata.a}}",
            "{{identity.groups.names..id}}",
            "{{identity.groups.ids.a.custom_metadata.b}}",
        ] {
            assert_eq!(Template::parse(text), Err(TemplateError), "{text}");
        }
        assert_eq!(Template::parse("a/b}}"), Ok(None));
    }

    #[test]
    fn values_beyond_the_limit_count_as_missing() {
        let repeated = |count| filled(&"{{identity.entity.name}}".repeat(count));
        let most = SETTING_BYTES_MAX / "ann".len();
        assert!(repeated(most).is_some());
        assert_eq!(repeated(most + 1), None);
    }
}

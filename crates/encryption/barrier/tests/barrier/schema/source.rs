//! Reads the layouts of stored types from the source of all crates. Most of these types are private,
//! and a list of them would miss new ones.

use quote::ToTokens;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use syn::{Attribute, Fields, GenericArgument, ImplItem, Item, PathArguments, Type, UseTree};

/// Types whose encoding does not depend on our source, or is made by a macro and pinned by golden bytes.
const KNOWN: &str = "bool u8 u16 u32 u64 usize i32 i64 f64 String Option Vec VecDeque BTreeMap BTreeSet \
    IpAddr SocketAddr ClusterId NamespaceId MountId NodeId TxnId TxnHash";
/// Types that are encoded as their argument.
const WRAPPERS: [&str; 3] = ["Arc", "Box", "Zeroizing"];
/// The module with the table of format gates.
pub(crate) const GATES: [&str; 2] = ["holdfast_machine", "format_gate"];

/// A stored type.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Layout {
    pub(crate) version: u8,
    /// One line for each member, in order. Nested types are written out without their names.
    pub(crate) members: Vec<String>,
}

/// The items of all modules, by path from the crate's name.
#[derive(Default)]
pub(crate) struct Source(BTreeMap<Vec<String>, Vec<Item>>);

/// A definition and its module.
type Definition<'a> = (&'a [String], &'a Item);

impl Source {
    pub(crate) fn read(crates: &Path) -> Self {
        let mut source = Self::default();
        source.add_crates(crates);
        source
    }

    fn add_crates(&mut self, folder: &Path) {
        if let Ok(manifest) = fs::read_to_string(folder.join("Cargo.toml")) {
            let name = manifest.split('"').nth(1).expect("a manifest begins with the name");
            self.add_folder(&folder.join("src"), &[name.replace('-', "_")]);
        } else if folder.is_dir() {
            fs::read_dir(folder).unwrap().for_each(|entry| self.add_crates(&entry.unwrap().path()));
        }
    }

    fn add_folder(&mut self, folder: &Path, parent: &[String]) {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_stem().unwrap().to_str().unwrap();
            let mut module = parent.to_vec();
            if !["lib", "mod"].contains(&name) {
                module.push(name.to_owned());
            }
            if path.is_dir() {
                self.add_folder(&path, &module);
            } else if name != "tests" && path.extension().is_some_and(|end| end == "rs") {
                self.add(module, &fs::read_to_string(&path).unwrap());
            }
        }
    }

    pub(crate) fn add(&mut self, module: Vec<String>, text: &str) {
        let file = syn::parse_file(text).unwrap_or_else(|error| panic!("{module:?}: {error}"));
        self.0.entry(module).or_default().extend(file.items);
    }

    /// The layouts of all types that implement `Stored`, and of these others, by path.
    pub(crate) fn layouts(&self, others: &[&str]) -> BTreeMap<String, Layout> {
        let mut layouts = BTreeMap::new();
        for (module, items) in &self.0 {
            for item in items {
                let Item::Impl(block) = item else { continue };
                let name = |path: &syn::Path| path.segments.last().unwrap().ident.to_string();
                if let (Some((implemented, _)), Type::Path(own)) = (&block.trait_, &*block.self_ty)
                    && name(implemented) == "Stored"
                {
                    let path = [module.clone(), vec![name(&own.path)]].concat();
                    let layout = self.layout(module, &name(&own.path), &block.items);
                    layouts.insert(path.join("::"), layout);
                }
            }
        }
        for path in others {
            let mut module: Vec<String> = path.split("::").map(str::to_owned).collect();
            let name = module.pop().unwrap();
            layouts.insert((*path).to_owned(), self.layout(&module, &name, &[]));
        }
        layouts
    }

    fn layout(&self, module: &[String], name: &str, constants: &[ImplItem]) -> Layout {
        let found = self.find(module, &[name.to_owned()]);
        let (home, item) = found.unwrap_or_else(|| panic!("{module:?} has no type {name}"));
        let members = match item {
            Item::Struct(own) => self.members(home, &own.fields, &[name]),
            other => vec![self.definition((home, other), &[])],
        };
        let mut layout = Layout { version: 0, members };
        for constant in constants {
            match constant {
                ImplItem::Const(own) if own.ident == "VERSION" => {
                    layout.version = text(&own.expr).parse().expect("a number");
                }
                ImplItem::Const(own) if own.ident == "APPENDED" => {
                    self.mark_appended(&text(&own.expr), &mut layout.members);
                }
                _ => {}
            }
        }
        layout
    }

    /// Adds the format to each member that `Stored::APPENDED` lists.
    fn mark_appended(&self, declaration: &str, members: &mut [String]) {
        for version in declaration.split("format:").skip(1) {
            let format = self.format_of(version.split(',').next().unwrap());
            for name in version.split('"').skip(1).step_by(2) {
                let mut members = members.iter_mut();
                let member = members
                    .find(|member| member.starts_with(&format!("{name}: ")))
                    .unwrap_or_else(|| panic!("APPENDED names {name}, which is no member"));
                member.insert_str(0, &format!("[format {format}] "));
            }
        }
    }

    /// The number that the table of format gates has for `FormatGate::NAME`.
    fn format_of(&self, gate: &str) -> u32 {
        let name = gate.rsplit("::").next().unwrap();
        let table = self.0[&GATES.map(str::to_owned)[..]].iter();
        let mut constants = table.flat_map(|item| match item {
            Item::Impl(block) => &block.items[..],
            _ => &[],
        });
        let format = constants.find_map(|constant| match constant {
            ImplItem::Const(own) if own.ident == name => {
                text(&own.expr).strip_prefix("Self::since(")?.strip_suffix(')')?.parse().ok()
            }
            _ => None,
        });
        format.unwrap_or_else(|| panic!("APPENDED names {gate}, which is no format gate"))
    }

    /// A number, or the value of the constant with this name.
    fn number(&self, module: &[String], written: &str) -> String {
        let path: Vec<String> = written.split("::").map(str::to_owned).collect();
        let constant = self.find(module, &path);
        constant.map_or_else(|| written.to_owned(), |found| self.definition(found, &[]))
    }

    fn members(&self, module: &[String], fields: &Fields, within: &[&str]) -> Vec<String> {
        let is_skipped = |options: String| options.split(['#', ',', ' ']).any(|one| one == "skip");
        let stored = fields.iter().filter(|field| !is_skipped(serde(&field.attrs)));
        stored
            .map(|field| {
                let name = field.ident.as_ref().map(|name| format!("{name}: "));
                let shape = self.shape(module, &field.ty, within);
                format!("{}{}{shape}", name.unwrap_or_default(), serde(&field.attrs))
            })
            .collect()
    }

    fn definition(&self, (module, item): Definition<'_>, outer: &[&str]) -> String {
        let name = name_of(item).unwrap();
        if outer.iter().filter(|outer| **outer == name).count() > 1 {
            return "recursive".to_owned();
        }
        let mut within = [outer, &[&name]].concat();
        let generics = match item {
            Item::Struct(own) => own.generics.type_params().collect(),
            Item::Enum(own) => own.generics.type_params().collect(),
            _ => Vec::new(),
        };
        let generics: Vec<String> = generics.iter().map(|one| one.ident.to_string()).collect();
        within.extend(generics.iter().map(String::as_str));
        let fields = |fields| match self.members(module, fields, &within).join(", ") {
            none if none.is_empty() => none,
            members => format!("{{{members}}}"),
        };
        match item {
            Item::Struct(own) => format!("{}{}", serde(&own.attrs), fields(&own.fields)),
            Item::Enum(own) => {
                let variants = own
                    .variants
                    .iter()
                    .map(|one| format!("{}{}", one.ident, fields(&one.fields)))
                    .collect::<Vec<_>>()
                    .join(" | ");
                format!("{}({variants})", serde(&own.attrs))
            }
            Item::Type(own) => self.shape(module, &own.ty, &within),
            Item::Const(own) => text(&own.expr),
            _ => unreachable!("only these have names"),
        }
    }

    fn shape(&self, module: &[String], of: &Type, within: &[&str]) -> String {
        let all = |types: Vec<&Type>| {
            types.iter().map(|one| self.shape(module, one, within)).collect::<Vec<_>>().join(", ")
        };
        let path = match of {
            Type::Tuple(tuple) => return format!("({})", all(tuple.elems.iter().collect())),
            Type::Slice(slice) => return format!("Vec<{}>", all(vec![&slice.elem])),
            Type::Array(array) => {
                let len = self.number(module, &text(&array.len));
                return format!("[{}; {len}]", all(vec![&array.elem]));
            }
            Type::Path(path) => &path.path,
            other => panic!("{module:?}: cannot describe {}", text(other)),
        };
        let names: Vec<String> = path.segments.iter().map(|one| one.ident.to_string()).collect();
        let name = names.last().unwrap().as_str();
        let arguments = match &path.segments.last().unwrap().arguments {
            PathArguments::AngleBracketed(list) => list.args.iter().collect(),
            _ => Vec::new(),
        };
        let arguments = arguments
            .into_iter()
            .map(|argument| match argument {
                GenericArgument::Type(one) => all(vec![one]),
                other => text(other),
            })
            .collect::<Vec<_>>()
            .join(", ");
        let head = match self.find(module, &names) {
            _ if WRAPPERS.contains(&name) => return arguments,
            Some(found) => self.definition(found, within),
            None if name == "str" => "String".to_owned(),
            None if within.contains(&name) || KNOWN.split(' ').any(|known| known == name) => {
                name.to_owned()
            }
            None => panic!("{module:?}: the stored type {name} is neither ours nor in KNOWN"),
        };
        match arguments.as_str() {
            "" => head,
            _ => format!("{head}<{arguments}>"),
        }
    }

    /// Resolves a path as the compiler does, through `use` items.
    fn find(&self, module: &[String], path: &[String]) -> Option<Definition<'_>> {
        let (module, items) = self.0.get_key_value(module)?;
        let (first, rest) = path.split_first()?;
        let child = [module.clone(), vec![first.clone()]].concat();
        match first.as_str() {
            "crate" => return self.find(&module[..1], rest),
            "super" => return self.find(&module[..module.len() - 1], rest),
            "self" => return self.find(module, rest),
            _ if self.0.contains_key(&child) => return self.find(&child, rest),
            name if name.starts_with("holdfast_") => return self.find(&path[..1], rest),
            _ => {}
        }
        items.iter().find_map(|item| match item {
            Item::Use(import) => {
                let target = imported(&import.tree, first)?;
                let is_other_crate = target.first() == Some(first);
                (!is_other_crate).then(|| self.find(module, &[&target, rest].concat()))?
            }
            _ => (name_of(item).as_ref() == Some(first)).then_some((&module[..], item)),
        })
    }
}

/// The path that a `use` item imports under this name.
fn imported(tree: &UseTree, name: &str) -> Option<Vec<String>> {
    match tree {
        UseTree::Path(path) => {
            let own = path.ident.to_string();
            let rest = imported(&path.tree, name)
                .or_else(|| imported(&path.tree, "self").filter(|_| own == name))?;
            Some([vec![own], rest].concat())
        }
        UseTree::Name(one) => (one.ident == name).then(|| vec![name.to_owned()]),
        UseTree::Rename(one) => (one.rename == name).then(|| vec![one.ident.to_string()]),
        UseTree::Group(group) => group.items.iter().find_map(|tree| imported(tree, name)),
        UseTree::Glob(_) => None,
    }
}

fn name_of(item: &Item) -> Option<String> {
    match item {
        Item::Struct(own) => Some(own.ident.to_string()),
        Item::Enum(own) => Some(own.ident.to_string()),
        Item::Type(own) => Some(own.ident.to_string()),
        Item::Const(own) => Some(own.ident.to_string()),
        _ => None,
    }
}

/// The attributes for serde, which can change the encoding.
fn serde(attributes: &[Attribute]) -> String {
    let ours = attributes.iter().filter(|one| one.path().is_ident("serde"));
    let lists = ours.map(|one| text(&one.meta.require_list().unwrap().tokens));
    lists.fold(String::new(), |all, list| all + "#" + &list + " ")
}

fn text(tokens: &impl ToTokens) -> String {
    tokens.to_token_stream().to_string().replace(' ', "")
}

//! Finds out from a crate's syntax which of its top-level modules import which.
//!
//! A module imports another if it, or a module inside it, has a path that leads through the crate root to the other
//! module or to a name that the root takes from there. Test code does not count, and neither does the root's own code.

use anyhow::{Context, Result};
use proc_macro2::{Delimiter, Span, TokenStream, TokenTree};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use syn::visit::{self, Visit};

/// For each top-level module, the others that it imports, each with the place of the first such import.
pub(super) type Imports = BTreeMap<String, BTreeMap<String, Place>>;

/// A line of a source file.
#[derive(Debug)]
pub(super) struct Place {
    file: PathBuf,
    line: usize,
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.file.display(), self.line)
    }
}

/// Returns a file's text, or `None` if there is no such file.
pub(super) type ReadFile<'a> = &'a dyn Fn(&Path) -> Option<String>;

/// The last segment of a glob import.
const GLOB: &str = "*";

/// Reads the crate whose root is `root_file`, following its `mod` declarations.
pub(super) fn of_crate(root_file: &Path, read: ReadFile) -> Result<Imports> {
    let mut loader = Loader { read, modules: Vec::new() };
    let dir = root_file.parent().unwrap_or(Path::new(""));
    loader.load_file(&[], root_file, dir)?;
    let owners = owners_of_root_names(&loader.modules);

    let mut imports = Imports::new();
    for module in &loader.modules {
        let Some(from) = module.path.first() else { continue };
        let imported = imports.entry(from.clone()).or_default();
        for (name, line) in module.root_names_used() {
            if let Some(to) = owners.get(name)
                && to != from
            {
                imported.entry(to.clone()).or_insert_with(|| Place { file: module.file.clone(), line });
            }
        }
    }
    Ok(imports)
}

/// Maps each name that is visible in the crate root to the top-level module that it comes from.
fn owners_of_root_names(modules: &[Module]) -> BTreeMap<String, String> {
    let mut owners = BTreeMap::new();
    for module in modules {
        if let [name] = module.path.as_slice() {
            owners.insert(name.clone(), name.clone());
        }
    }
    for root in modules.iter().filter(|module| module.path.is_empty()) {
        for import in &root.contents.uses {
            let path = match import.path.segments.as_slice() {
                [first, rest @ ..] if first == "crate" || first == "self" => rest,
                whole => whole,
            };
            // Anything else comes from another crate.
            let Some(owner) = path.first().and_then(|first| owners.get(first)).cloned() else { continue };
            let names = if import.name == GLOB {
                let source = modules.iter().find(|module| module.path == path[..path.len() - 1]);
                source.map(|module| module.contents.exported.clone()).unwrap_or_default()
            } else {
                vec![import.name.clone()]
            };
            for name in names {
                owners.entry(name).or_insert_with(|| owner.clone());
            }
        }
    }
    owners
}

struct Module {
    /// The path from the crate root, which is empty for the root itself.
    path: Vec<String>,
    file: PathBuf,
    contents: Contents,
}

impl Module {
    /// The names that this module looks up in the crate root, each with its line.
    fn root_names_used(&self) -> Vec<(&str, usize)> {
        let use_paths = self.contents.uses.iter().map(|import| &import.path);
        let has_root_glob = use_paths.clone().any(|path| self.root_name(path) == Some(GLOB));
        let mut names = Vec::new();
        for path in use_paths.chain(&self.contents.paths) {
            if let Some(name) = self.root_name(path) {
                names.push((name, path.line));
            } else if has_root_glob && let [first, _, ..] = path.segments.as_slice() {
                // After `use crate::*`, a path can start with one of the root's names. A path of one segment is left
                // out, because it may as well be a local variable.
                names.push((first, path.line));
            }
        }
        names
    }

    /// The segment that follows the crate root, if `path` starts with `crate` or with enough `super`s to get there.
    fn root_name<'a>(&self, path: &'a SourcePath) -> Option<&'a str> {
        let mut depth = self.path.len();
        for segment in &path.segments {
            match segment.as_str() {
                "crate" => depth = 0,
                "super" => depth = depth.saturating_sub(1),
                "self" => {}
                name => return (depth == 0).then_some(name),
            }
        }
        None
    }
}

struct Loader<'a> {
    read: ReadFile<'a>,
    modules: Vec<Module>,
}

impl Loader<'_> {
    /// Loads the module in `file`, whose submodules have their files in `dir`.
    fn load_file(&mut self, path: &[String], file: &Path, dir: &Path) -> Result<()> {
        let text = (self.read)(file).with_context(|| format!("cannot read {}", file.display()))?;
        let syntax = syn::parse_file(&text).with_context(|| format!("{} is not valid Rust", file.display()))?;
        if is_test_code(&syntax.attrs) {
            return Ok(());
        }
        self.load_items(path, file, dir, &syntax.items)
    }

    fn load_items(&mut self, path: &[String], file: &Path, dir: &Path, items: &[syn::Item]) -> Result<()> {
        let mut contents = Contents::default();
        for item in items {
            contents.visit_item(item);
        }
        self.modules.push(Module { path: path.to_vec(), file: file.to_owned(), contents });

        for item in items {
            let syn::Item::Mod(submodule) = item else { continue };
            if is_test_code(&submodule.attrs) {
                continue;
            }
            let name = submodule.ident.to_string();
            let sub_dir = dir.join(&name);
            let sub_path = [path, &[name]].concat();
            if let Some((_, items)) = &submodule.content {
                self.load_items(&sub_path, file, &sub_dir, items)?;
            } else if let Some(relative) = path_attribute(&submodule.attrs) {
                let sub_file = file.with_file_name(relative);
                self.load_file(&sub_path, &sub_file, &sub_file.with_file_name(""))?;
            } else {
                let mod_rs = sub_dir.join("mod.rs");
                let sub_file = if (self.read)(&mod_rs).is_some() { mod_rs } else { sub_dir.with_extension("rs") };
                self.load_file(&sub_path, &sub_file, &sub_dir)?;
            }
        }
        Ok(())
    }
}

/// A path as it is written, such as `super::a::B`.
struct SourcePath {
    segments: Vec<String>,
    line: usize,
}

/// One leaf of a `use` tree.
struct Use {
    path: SourcePath,
    /// The name that it brings into scope, or [`GLOB`].
    name: String,
}

/// The parts of one module that matter here, without its test code and the code of its submodules.
#[derive(Default)]
struct Contents {
    uses: Vec<Use>,
    /// All paths outside `use` declarations.
    paths: Vec<SourcePath>,
    /// The names that a glob import of this module brings into scope.
    exported: Vec<String>,
}

impl Contents {
    fn add_use_tree(&mut self, prefix: &[String], tree: &syn::UseTree) {
        match tree {
            syn::UseTree::Path(path) => self.add_use_tree(&[prefix, &[path.ident.to_string()]].concat(), &path.tree),
            syn::UseTree::Group(group) => group.items.iter().for_each(|item| self.add_use_tree(prefix, item)),
            syn::UseTree::Name(leaf) => self.add_use(prefix, &leaf.ident.to_string(), None, leaf.ident.span()),
            syn::UseTree::Rename(leaf) => {
                self.add_use(prefix, &leaf.ident.to_string(), Some(&leaf.rename), leaf.ident.span());
            }
            syn::UseTree::Glob(glob) => self.add_use(prefix, GLOB, None, glob.star_token.span),
        }
    }

    fn add_use(&mut self, prefix: &[String], leaf: &str, rename: Option<&syn::Ident>, span: Span) {
        let mut segments = prefix.to_vec();
        if leaf != "self" {
            segments.push(leaf.to_owned());
        }
        let name = rename.map(ToString::to_string).or_else(|| segments.last().cloned()).unwrap_or_default();
        self.uses.push(Use { path: SourcePath { segments, line: span.start().line }, name });
    }

    /// Finds the paths in a macro's arguments, which syn leaves unparsed. Each continues `prefix`.
    fn add_tokens(&mut self, prefix: &[String], tokens: TokenStream) {
        let mut segments = prefix.to_vec();
        let mut colons = 0;
        for token in tokens {
            let continues_path = colons == 2;
            match &token {
                TokenTree::Punct(punct) if punct.as_char() == ':' => {
                    colons += 1;
                    continue;
                }
                TokenTree::Ident(ident) => {
                    if !continues_path {
                        segments = prefix.to_vec();
                    }
                    segments.push(ident.to_string());
                    self.paths.push(SourcePath { segments: segments.clone(), line: ident.span().start().line });
                }
                TokenTree::Group(group) => {
                    let is_use_group = continues_path && group.delimiter() == Delimiter::Brace;
                    self.add_tokens(if is_use_group { &segments } else { &[] }, group.stream());
                    segments.clear();
                }
                TokenTree::Punct(_) | TokenTree::Literal(_) => segments.clear(),
            }
            colons = 0;
        }
    }
}

impl Visit<'_> for Contents {
    fn visit_item(&mut self, item: &syn::Item) {
        let head = ItemHead::of(item);
        if !is_test_code(head.attributes) {
            self.exported.extend(head.exported_name.map(ToString::to_string));
            visit::visit_item(self, item);
        }
    }
    fn visit_impl_item_fn(&mut self, function: &syn::ImplItemFn) {
        if !is_test_code(&function.attrs) {
            visit::visit_impl_item_fn(self, function);
        }
    }
    fn visit_field(&mut self, field: &syn::Field) {
        if !is_test_code(&field.attrs) {
            visit::visit_field(self, field);
        }
    }
    fn visit_item_mod(&mut self, _: &syn::ItemMod) {
        // `super` means something else in there, so the loader reads it as a module of its own.
    }
    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        let first_new = self.uses.len();
        self.add_use_tree(&[], &item.tree);
        if !matches!(item.vis, syn::Visibility::Inherited) {
            self.exported.extend(self.uses[first_new..].iter().map(|import| import.name.clone()));
        }
    }
    fn visit_path(&mut self, path: &syn::Path) {
        if let Some(first) = path.segments.first() {
            let segments = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
            self.paths.push(SourcePath { segments, line: first.ident.span().start().line });
        }
        visit::visit_path(self, path);
    }
    fn visit_macro(&mut self, call: &syn::Macro) {
        self.visit_path(&call.path);
        self.add_tokens(&[], call.tokens.clone());
    }
    fn visit_meta_list(&mut self, attribute: &syn::MetaList) {
        self.visit_path(&attribute.path);
        self.add_tokens(&[], attribute.tokens.clone());
    }
}

/// The parts that items of all kinds have in common.
struct ItemHead<'a> {
    attributes: &'a [syn::Attribute],
    /// The item's name, unless it has none or is private.
    exported_name: Option<&'a syn::Ident>,
}

impl<'a> ItemHead<'a> {
    fn of(item: &'a syn::Item) -> Self {
        match item {
            syn::Item::Const(item) => Self::named(&item.attrs, &item.vis, &item.ident),
            syn::Item::Enum(item) => Self::named(&item.attrs, &item.vis, &item.ident),
            syn::Item::Fn(item) => Self::named(&item.attrs, &item.vis, &item.sig.ident),
            syn::Item::Mod(item) => Self::named(&item.attrs, &item.vis, &item.ident),
            syn::Item::Static(item) => Self::named(&item.attrs, &item.vis, &item.ident),
            syn::Item::Struct(item) => Self::named(&item.attrs, &item.vis, &item.ident),
            syn::Item::Trait(item) => Self::named(&item.attrs, &item.vis, &item.ident),
            syn::Item::Type(item) => Self::named(&item.attrs, &item.vis, &item.ident),
            syn::Item::Impl(item) => Self::unnamed(&item.attrs),
            syn::Item::Macro(item) => Self::unnamed(&item.attrs),
            syn::Item::Use(item) => Self::unnamed(&item.attrs),
            _ => Self::unnamed(&[]),
        }
    }

    fn named(attributes: &'a [syn::Attribute], visibility: &syn::Visibility, name: &'a syn::Ident) -> Self {
        let is_private = matches!(visibility, syn::Visibility::Inherited);
        Self { attributes, exported_name: if is_private { None } else { Some(name) } }
    }

    fn unnamed(attributes: &'a [syn::Attribute]) -> Self {
        Self { attributes, exported_name: None }
    }
}

/// Whether there is a `#[test]`, or a `#[cfg]` that names `test`, as `any(test, feature = "fuzzing")` does.
fn is_test_code(attributes: &[syn::Attribute]) -> bool {
    attributes.iter().any(|attribute| match &attribute.meta {
        syn::Meta::Path(path) => path.is_ident("test"),
        syn::Meta::List(list) => list.path.is_ident("cfg") && names_test(list.tokens.clone()),
        syn::Meta::NameValue(_) => false,
    })
}

/// Whether a `cfg` predicate has `test` outside any `not(…)`.
fn names_test(predicate: TokenStream) -> bool {
    let mut follows_not = false;
    for token in predicate {
        match token {
            TokenTree::Ident(ident) if ident == "test" => return true,
            TokenTree::Group(group) if !follows_not && names_test(group.stream()) => return true,
            TokenTree::Ident(ident) => follows_not = ident == "not",
            _ => {}
        }
    }
    false
}

/// The value of `#[path = "…"]`.
fn path_attribute(attributes: &[syn::Attribute]) -> Option<String> {
    let attribute = attributes.iter().find(|attribute| attribute.path().is_ident("path"))?;
    match &attribute.meta.require_name_value().ok()?.value {
        syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(text), .. }) => Some(text.value()),
        _ => None,
    }
}

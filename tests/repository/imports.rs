//! No crate has an import cycle between its files.
//!
//! Every path counts: in `use` items, inline and inside macros, and followed through re-exports. A module
//! and its own submodules may use each other. Test code and `released.rs` are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;

use proc_macro2::{Delimiter, Spacing, TokenStream, TokenTree, token_stream};

/// A path by segments. Those of modules start with the crate's name.
type Path = Vec<String>;
type Graph = BTreeMap<Path, BTreeSet<Path>>;
type Tokens = Peekable<token_stream::IntoIter>;

#[derive(Default)]
struct Module {
    paths: Vec<Path>,
    /// The paths of `use` items, by the name that they bind.
    imports: BTreeMap<String, Path>,
}

impl Module {
    fn scan(&mut self, stream: TokenStream) {
        let mut tokens = stream.into_iter().peekable();
        while let Some(token) = tokens.next() {
            match token {
                TokenTree::Group(group) if is_cfg_test(&group) => skip_item(&mut tokens),
                TokenTree::Group(group) => self.scan(group.stream()),
                TokenTree::Ident(word) if word == "use" => self.path(Path::new(), &mut tokens, true),
                TokenTree::Ident(word) if eat_separator(&mut tokens) => {
                    self.path(vec![word.to_string()], &mut tokens, false)
                }
                _ => {}
            }
        }
    }

    /// Reads the rest of a path, or of a tree of paths in braces.
    fn path(&mut self, mut path: Path, tokens: &mut Tokens, is_import: bool) {
        match tokens.next() {
            Some(TokenTree::Group(group)) => {
                let mut branches = group.stream().into_iter().peekable();
                while branches.peek().is_some() {
                    self.path(path.clone(), &mut branches, is_import);
                    branches.find(|token| is_punct(token, ','));
                }
                return;
            }
            Some(TokenTree::Ident(word)) if word != "self" || path.is_empty() => {
                path.push(word.to_string());
                if eat_separator(tokens) {
                    return self.path(path, tokens, is_import);
                }
            }
            _ => {}
        }
        if is_import && let Some(last) = path.last() {
            let alias = tokens.next_if(|token| token.to_string() == "as").and_then(|_| tokens.next());
            self.imports.insert(alias.map_or_else(|| last.clone(), |alias| alias.to_string()), path.clone());
        }
        self.paths.push(path);
    }
}

fn is_punct(token: &TokenTree, character: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == character)
}

fn eat_separator(tokens: &mut Tokens) -> bool {
    let is_joint =
        |token: &TokenTree| matches!(token, TokenTree::Punct(punct) if punct.spacing() == Spacing::Joint);
    tokens.next_if(|token| is_punct(token, ':') && is_joint(token)).and_then(|_| tokens.next()).is_some()
}

fn is_cfg_test(group: &proc_macro2::Group) -> bool {
    group.delimiter() == Delimiter::Bracket && group.to_string().replace(' ', "") == "[cfg(test)]"
}

fn skip_item(tokens: &mut Tokens) {
    tokens.find(|token| {
        is_punct(token, ';')
            || matches!(token, TokenTree::Group(body) if body.delimiter() == Delimiter::Brace)
    });
}

/// The module that defines what a path names; `from` itself for local and foreign names.
fn resolve(modules: &BTreeMap<Path, Module>, from: &Path, path: &[String]) -> Path {
    let Some((first, rest)) = path.split_first() else { return from.clone() };
    let next = match first.as_str() {
        "crate" => from[..1].to_vec(),
        "self" => from.clone(),
        "super" => from[..from.len() - 1].to_vec(),
        _ => [from, &path[..1]].concat(),
    };
    if modules.contains_key(&next) {
        return resolve(modules, &next, rest);
    }
    match modules[from].imports.get(first) {
        Some(imported) if imported[0] != *first => resolve(modules, from, &[imported, rest].concat()),
        _ => from.clone(),
    }
}

fn reaches(graph: &Graph, from: &Path, to: &Path, seen: &mut BTreeSet<Path>) -> bool {
    from == to || seen.insert(from.clone()) && graph[from].iter().any(|next| reaches(graph, next, to, seen))
}

/// The imports that lie on a cycle, among files named `CRATE/src/...`.
fn cycles<'a>(files: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    let mut modules = BTreeMap::<Path, Module>::new();
    for (file, source) in files {
        let segments = file
            .trim_end_matches(".rs")
            .split('/')
            .filter(|part| !["src", "mod", "lib", "main"].contains(part));
        modules.entry(segments.map(str::to_owned).collect()).or_default().scan(source.parse().expect(file));
    }
    let mut graph = Graph::new();
    for (name, module) in &modules {
        let used = module.paths.iter().map(|path| resolve(&modules, name, path));
        graph.insert(
            name.clone(),
            used.filter(|other| !name.starts_with(other) && !other.starts_with(name)).collect(),
        );
    }
    let edges = graph.iter().flat_map(|(from, used)| used.iter().map(move |to| (from, to)));
    let cyclic = edges.filter(|(from, to)| reaches(&graph, to, from, &mut BTreeSet::new()));
    cyclic.map(|(from, to)| format!("{} -> {}", from.join("::"), to.join("::"))).collect()
}

#[test]
fn imports_have_no_cycle() {
    let mut files = crate::files("crates", "rs");
    files.retain(|file, _| file.contains("/src/") && !file.contains("tests") && !file.contains("/released"));
    let found = cycles(files.iter().map(|(file, source)| (&file["crates/".len()..], source.as_str())));
    assert!(found.is_empty(), "import cycles:\n{}", found.join("\n"));
}

#[test]
fn cycles_are_found_in_every_form() {
    for (source, is_cycle) in [
        ("use super::{a::{self, A}};", true),
        ("fn f() { crate::a::g() }", true),
        ("fn f() { println!(\"{}\", crate::a::A); }", true),
        ("struct B(crate::Exported);", true),
        ("#[cfg(test)] mod tests { use crate::a::A; }", false),
        ("use other::a::A;", false),
    ] {
        let found = cycles([
            ("x/src/lib.rs", "pub use a::A as Exported;"),
            ("x/src/a.rs", "use crate::b::B;"),
            ("x/src/b.rs", source),
        ]);
        assert_eq!(found == ["x::a -> x::b", "x::b -> x::a"], is_cycle, "{source}: {found:?}");
    }
}

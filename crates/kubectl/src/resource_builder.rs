//! From the words, files and selectors of a command line to the objects that
//! it means.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::Object;
use api::selector::LabelSelector as Labels;
use api::text::chain;
use clap::Args;
use serde_json::Value;

use crate::connection::discovery::{Discovery, Resource};
use crate::error::Error;
use crate::kube::Kube;
use crate::resource_info::Info;
use kustomize::download;

/// `-f`, `-k` and `-R`.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Files {
    /// Files, directories or URLs with objects; - is standard input
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    pub(crate) filenames: Vec<String>,
    /// A folder with a kustomization, or one in a git repository
    #[arg(short = 'k', long, value_name = "DIR", default_value = "", hide_default_value = true)]
    pub(crate) kustomize: String,
    /// Descend into directories
    #[arg(short = 'R', long)]
    pub(crate) recursive: bool,
}

impl Files {
    /// Whether none are named.
    pub(crate) const fn is_empty(&self) -> bool {
        self.filenames.is_empty() && self.kustomize.is_empty()
    }

    fn check(&self) -> Result<(), Error> {
        if self.kustomize.is_empty() {
            return Ok(());
        }
        if !self.filenames.is_empty() {
            return Err(Error::message("only one of -f or -k can be specified"));
        }
        if self.recursive {
            return Err(Error::message("the -k flag can't be used with -f or -R"));
        }
        Ok(())
    }
}

/// `-l` and `--field-selector`.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Selectors {
    /// Only objects with these labels
    #[arg(short = 'l', long, default_value = "")]
    pub(crate) selector: String,
    /// Only objects with these fields
    #[arg(long, default_value = "")]
    pub(crate) field_selector: String,
}

/// A resource, and one object of it or all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResourceArg {
    pub(crate) resource: Arc<Resource>,
    pub(crate) name: Option<String>,
}

/// Reads `TYPE`, `TYPE NAME...`, `TYPE/NAME...`, `TYPE,TYPE`, and categories.
pub(crate) fn parse_args(discovery: &Discovery, words: &[String]) -> Result<Vec<ResourceArg>, Error> {
    if words.iter().any(|word| word.contains('/')) {
        return words
            .iter()
            .map(|word| match word.split_once('/') {
                Some((kind, name)) if !kind.is_empty() && !name.is_empty() && !name.contains('/') => {
                    Ok(ResourceArg { resource: discovery.find(kind)?, name: Some(name.to_owned()) })
                }
                Some(_) => Err(Error::message(
                    "arguments in resource/name form must have a single resource and name",
                )),
                None => Err(Error::message("there is no need to specify a resource type as a separate argument when passing arguments in \
                     resource/name form (e.g. 'kubectl get resource/<resource_name>' instead of \
                     'kubectl get resource resource/<resource_name>'".to_string())),
            })
            .collect();
    }
    let Some((kinds, names)) = words.split_first() else { return Ok(Vec::new()) };
    let mut resources = Vec::new();
    for word in kinds.split(',').filter(|word| !word.is_empty()) {
        match discovery.find(word) {
            Ok(resource) => resources.push(resource),
            Err(error) => match discovery.category(word) {
                several if !several.is_empty() => resources.extend(several),
                _ => return Err(error),
            },
        }
    }
    let mut wanted = Vec::new();
    for resource in resources {
        if names.is_empty() {
            wanted.push(ResourceArg { resource, name: None });
        } else {
            wanted.extend(
                names.iter().map(|name| ResourceArg { resource: resource.clone(), name: Some(name.clone()) }),
            );
        }
    }
    Ok(wanted)
}

/// The objects in files, lists taken apart, with where each belongs.
pub(crate) async fn from_files(kube: &Kube, files: &Files) -> Result<Vec<Info>, Error> {
    let mut found = Vec::new();
    for (source, object) in objects_of(files).await? {
        found.push(locate(kube, object, &source).await?);
    }
    if found.is_empty() {
        return Err(Error::message("no objects passed to apply"));
    }
    Ok(found)
}

/// The objects in files, without a server that would know their types.
pub(crate) async fn from_local_files(words: &[String], files: &Files) -> Result<Vec<Info>, Error> {
    if !words.is_empty() || files.is_empty() {
        return Err(Error::message(
            "you must specify resources by --filename when --local is set.\nExample resource specifications include:\n   \
             '-f rsrc.yaml'\n   '--filename=rsrc.json'",
        ));
    }
    let info = |(source, object): (String, Object)| {
        let (group, version) = object.api_version().split_once('/').unwrap_or(("", object.api_version()));
        let resource = Resource {
            group: group.to_owned(),
            version: version.to_owned(),
            plural: format!("{}s", object.kind().to_lowercase()),
            kind: object.kind().to_owned(),
            ..Resource::default()
        };
        Info {
            resource: Arc::new(resource),
            namespace: object.namespace().to_owned(),
            name: object.name().to_owned(),
            object: Some(object),
            source: Some(source),
        }
    };
    Ok(objects_of(files).await?.into_iter().map(info).collect())
}

/// The objects in files, each with the file's name.
async fn objects_of(files: &Files) -> Result<Vec<(String, Object)>, Error> {
    let mut found = Vec::new();
    for (source, text) in read_files(files).await? {
        let documents = api::yaml::parse_all(&text)
            .map_err(|error| Error::message(format!("error parsing {source}: {}", chain(&error))))?;
        for document in documents {
            let objects = objects(document).map_err(|why| Error::message(format!("{source}: {why}")))?;
            found.extend(objects.into_iter().map(|object| (source.clone(), object)));
        }
    }
    Ok(found)
}

/// Those whose objects have some labels.
pub(crate) fn labelled(infos: Vec<Info>, selector: &str) -> Result<Vec<Info>, Error> {
    let selector = Labels::parse(selector).map_err(|error| Error::message(error.to_string()))?;
    let is_meant = |info: &Info| {
        let labels = info.object.as_ref().and_then(|object| object.at(&["metadata", "labels"]));
        selector.matches(&labels.and_then(Value::as_object))
    };
    Ok(infos.into_iter().filter(is_meant).collect())
}

fn objects(document: Value) -> Result<Vec<Object>, String> {
    let is_list = document["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
    match document {
        Value::Object(mut map) if is_list && map.get("items").is_some_and(Value::is_array) => {
            let Some(Value::Array(items)) = map.remove("items") else { return Ok(Vec::new()) };
            let nested: Result<Vec<_>, _> = items.into_iter().map(objects).collect();
            Ok(nested?.into_iter().flatten().collect())
        }
        other => Object::from_value(other).map(|object| vec![object]).map_err(|error| error.to_string()),
    }
}

/// An object with where it belongs; `source` is where it was read.
pub(crate) async fn locate(kube: &Kube, mut object: Object, source: &str) -> Result<Info, Error> {
    if object.kind().is_empty() {
        return Err(Error::message(format!(
            "error validating {source:?}: error validating data: kind not set"
        )));
    }
    if object.api_version().is_empty() {
        return Err(Error::message(format!(
            "error validating {source:?}: error validating data: apiVersion not set"
        )));
    }
    let resource = kube.discovery().await?.of_kind(object.api_version(), object.kind()).map_err(|_| {
        Error::message(format!(
            "resource mapping not found for name: {:?} namespace: {:?} from {source:?}: no matches for kind {:?} in \
             version {:?}\nensure CRDs are installed first",
            object.name(),
            object.namespace(),
            object.kind(),
            object.api_version()
        ))
    })?;
    let mut namespace = String::new();
    if resource.namespaced {
        match (kube.explicit_namespace(), object.namespace()) {
            (Some(demanded), own) if !own.is_empty() && own != demanded => {
                return Err(Error::message(format!(
                    "the namespace from the provided object {own:?} does not match the namespace {demanded:?}. You \
                     must pass '--namespace={own}' to perform this operation."
                )));
            }
            (_, "") => {
                namespace = kube.namespace()?;
                object.set_at(&["metadata", "namespace"], namespace.clone());
            }
            (_, own) => namespace = own.to_owned(),
        }
    }
    let name = object.name().to_owned();
    Ok(Info { resource, namespace, name, object: Some(object), source: Some(source.to_owned()) })
}

async fn read_files(files: &Files) -> Result<Vec<(String, String)>, Error> {
    files.check()?;
    let mut texts = Vec::new();
    if !files.kustomize.is_empty() {
        let options =
            kustomize::Options { order: Some(kustomize::SortOptions::legacy()), ..Default::default() };
        let built = kustomize::build(&files.kustomize, options).await?;
        built.warnings.iter().for_each(|warning| eprintln!("{warning}"));
        texts.push((files.kustomize.clone(), kustomize::text(&built.objects)));
    }
    for name in &files.filenames {
        if name == "-" {
            let mut text = String::new();
            std::io::stdin().read_to_string(&mut text)?;
            texts.push(("STDIN".to_owned(), text));
        } else if download::is_url(name) {
            texts.push((
                name.clone(),
                api::yaml::decode_text(
                    &download::fetch(name).await.map_err(|error| Error::message(error.to_string()))?,
                )
                .into_owned(),
            ));
        } else {
            let path = Path::new(name);
            let absent = || Error::message(format!("the path {name:?} does not exist"));
            let about = std::fs::metadata(path).map_err(|_| absent())?;
            let mut paths = Vec::new();
            if about.is_dir() {
                walk(path, files.recursive, &mut paths)?;
            } else {
                paths.push(path.to_owned());
            }
            for path in paths {
                let text = std::fs::read_to_string(&path)
                    .map_err(|error| Error::message(format!("read {}: {error}", path.display())))?;
                texts.push((path.display().to_string(), text));
            }
        }
    }
    Ok(texts)
}

fn walk(folder: &Path, deep: bool, found: &mut Vec<PathBuf>) -> Result<(), Error> {
    let mut entries: Vec<PathBuf> =
        std::fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<Result<_, std::io::Error>>()?;
    entries.sort();
    for path in entries {
        if path.is_dir() {
            if deep {
                walk(&path, deep, found)?;
            }
        } else if path.extension().is_some_and(|end| ["yaml", "yml", "json"].iter().any(|one| end == *one)) {
            found.push(path);
        }
    }
    Ok(())
}

/// What a verb on existing objects acts on.
pub(crate) struct Selection<'a> {
    pub(crate) words: &'a [String],
    pub(crate) files: &'a Files,
    pub(crate) labels: &'a str,
    pub(crate) fields: &'a str,
    pub(crate) all: bool,
    pub(crate) all_namespaces: bool,
}

impl<'a> Selection<'a> {
    /// Objects by name, or in files.
    pub(crate) fn new(words: &'a [String], files: &'a Files) -> Self {
        Self { words, files, labels: "", fields: "", all: false, all_namespaces: false }
    }

    /// Also those with these labels and fields.
    pub(crate) fn select(self, selectors: &'a Selectors) -> Self {
        Self { labels: &selectors.selector, fields: &selectors.field_selector, ..self }
    }

    /// Rejects combinations in which an argument would be ignored, widening the selection.
    pub(crate) fn validate(&self) -> Result<(), Error> {
        let has_selector = !self.labels.is_empty() || !self.fields.is_empty();
        let conflict = if !self.files.is_empty() && !self.words.is_empty() {
            "when paths, URLs, or stdin is provided as input, you may not specify resource arguments as well"
        } else if !self.files.is_empty() && !self.fields.is_empty() {
            "--field-selector cannot be used with -f or -k"
        } else if has_selector && self.has_names() {
            "name cannot be provided when a selector is specified"
        } else {
            return Ok(());
        };
        Err(Error::message(conflict))
    }

    /// Whether the arguments name objects, and not only resource types.
    pub(crate) fn has_names(&self) -> bool {
        self.words.len() > 1 || self.words.iter().any(|word| word.contains('/'))
    }

    /// Rejects `--all` beside a selector, for the verbs in which upstream does.
    pub(crate) fn reject_all_with_selector(&self) -> Result<(), Error> {
        let selectors = [("--selector", self.labels), ("--field-selector", self.fields)];
        match selectors.into_iter().find(|(_, value)| self.all && !value.is_empty()) {
            Some((flag, _)) => Err(Error::message(format!("cannot set --all and {flag} at the same time"))),
            None => Ok(()),
        }
    }
}

/// The objects that are meant. Those found by a list come with their content,
/// those from files with the file's; names are not looked up.
pub(crate) async fn resolve(kube: &Kube, selection: &Selection<'_>) -> Result<Vec<Info>, Error> {
    selection.validate()?;
    if !selection.files.is_empty() {
        return labelled(from_files(kube, selection.files).await?, selection.labels);
    }
    let wanted = parse_args(kube.discovery().await?, selection.words)?;
    if wanted.is_empty() {
        return Err(Error::message("You must provide one or more resources by argument or filename."));
    }
    if selection.all_namespaces && wanted.iter().any(|one| one.name.is_some()) {
        return Err(Error::message("a resource cannot be retrieved by name across all namespaces"));
    }
    let namespace = if selection.all_namespaces { String::new() } else { kube.namespace()? };
    let mut found = Vec::new();
    for ResourceArg { resource, name } in wanted {
        match name {
            Some(name) => {
                let namespace = if resource.namespaced { namespace.clone() } else { String::new() };
                found.push(Info { resource, namespace, name, object: None, source: None });
            }
            None if selection.all || !selection.labels.is_empty() || !selection.fields.is_empty() => {
                if !resource.can("list") {
                    continue;
                }
                let objects =
                    kube.list(resource.target(&namespace, ""), selection.labels, selection.fields).await?;
                found.extend(objects.into_iter().map(|object| Info {
                    resource: resource.clone(),
                    namespace: object.namespace().to_owned(),
                    name: object.name().to_owned(),
                    object: Some(object),
                    source: None,
                }));
            }
            None => return Err(Error::message("resource(s) were provided, but no name was specified")),
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::discovery::tests::sample;

    fn read(words: &[&str]) -> Result<Vec<(String, Option<String>)>, String> {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        match parse_args(&sample(), &words) {
            Ok(wanted) => Ok(wanted.into_iter().map(|one| (one.resource.plural.clone(), one.name)).collect()),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn words_mean_objects() {
        let some = |kind: &str, name: &str| (kind.to_owned(), Some(name.to_owned()));
        let whole = |kind: &str| (kind.to_owned(), None);
        assert_eq!(read(&["po"]), Ok(vec![whole("pods")]));
        assert_eq!(read(&["po", "a", "b"]), Ok(vec![some("pods", "a"), some("pods", "b")]));
        assert_eq!(read(&["pod/a", "svc/b"]), Ok(vec![some("pods", "a"), some("services", "b")]));
        assert_eq!(read(&["pods,svc"]), Ok(vec![whole("pods"), whole("services")]));
        assert_eq!(read(&["all"]), Ok(vec![whole("pods"), whole("services"), whole("deployments")]));
        assert!(read(&["pod/a", "b"]).is_err_and(|text| text.contains("resource/name form")));
        assert!(read(&["pod/"]).is_err());
        assert!(read(&["nonsense"]).is_err());
    }

    #[test]
    fn lists_are_taken_apart() {
        let list = serde_json::json!({"kind": "List", "items": [{"kind": "A"}, {"kind": "BList", "items": [{"kind": "B"}]}]});
        let kinds: Vec<_> = objects(list).expect("objects").iter().map(|one| one.kind().to_owned()).collect();
        assert_eq!(kinds, ["A", "B"]);
        assert!(objects(serde_json::json!([1])).is_err());
    }
}

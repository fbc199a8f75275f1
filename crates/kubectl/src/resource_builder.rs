//! Resolves arguments, files and selectors to objects, like cli-runtime's `resource.Builder`.

use std::sync::Arc;

use api::Object;
use api::selector::LabelSelector as Labels;
use clap::Args;
use serde_json::Value;

use crate::connection::discovery::{Discovery, Resource};
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::resource_info::Info;

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Selectors {
    /// Label selector, such as app=web,tier!=cache
    #[arg(short = 'l', long, default_value = "", value_name = "SELECTOR")]
    pub(crate) selector: String,
    /// Field selector, such as status.phase=Running
    #[arg(long, default_value = "", value_name = "SELECTOR")]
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
    if names.iter().any(String::is_empty) {
        return Err(Error::message("resource name may not be empty"));
    }
    let mut seen = std::collections::HashSet::new();
    resources.retain(|resource| seen.insert(Arc::as_ptr(resource)));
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

/// The objects in files. Errors of single files and objects are deferred.
pub(crate) async fn from_files(kube: &Kube, files: &Files) -> Result<Vec<Info>, Error> {
    let manifests = files.read().await?;
    kube.discovery().await?;
    let mut infos = Vec::new();
    for (source, object) in manifests.into_iter().filter_map(|manifest| kube.defer(manifest)) {
        infos.extend(kube.defer(locate(kube, object, &source).await));
    }
    if infos.is_empty() {
        kube.check_deferred()?;
    }
    Ok(infos)
}

/// The objects in files, for `--local`.
pub(crate) async fn from_local_files(words: &[String], files: &Files) -> Result<Vec<Info>, Error> {
    if !words.is_empty() || files.is_empty() {
        return Err(Error::message(
            "you must specify resources by --filename when --local is set.\nExample resource specifications include:\n   \
             '-f rsrc.yaml'\n   '--filename=rsrc.json'",
        ));
    }
    let info = |(source, object): (String, Object)| Info {
        source: Some(source),
        ..Info::new(Arc::new(Resource::guess(&object)), object)
    };
    files.read().await?.into_iter().map(|manifest| manifest.map(info)).collect()
}

/// Filters by a label selector.
pub(crate) fn labelled(infos: Vec<Info>, selector: &str) -> Result<Vec<Info>, Error> {
    let selector = Labels::parse(selector).map_err(|error| Error::message(error.to_string()))?;
    let is_meant = |info: &Info| {
        let labels = info.object.as_ref().and_then(|object| object.at(&["metadata", "labels"]));
        selector.matches(&labels.and_then(Value::as_object))
    };
    Ok(infos.into_iter().filter(is_meant).collect())
}

/// Resolves the resource and namespace of an object from `source`.
pub(crate) async fn locate(kube: &Kube, mut object: Object, source: &str) -> Result<Info, Error> {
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
    } else {
        object.remove_at(&["metadata", "namespace"]);
    }
    let name = object.name().to_owned();
    Ok(Info { resource, namespace, name, object: Some(object), source: Some(source.to_owned()) })
}

/// The arguments and flags that select existing objects.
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
                found.extend(objects.into_iter().map(|object| Info::new(resource.clone(), object)));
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
}

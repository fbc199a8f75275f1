//! From a kustomization to its objects, through all that it names: objects are
//! read and generated, then changed, on the way up; names and variables are put
//! right once, at the top.

use serde_json::Value;

use super::config::Config;
use super::documents::{self, Failure};
use super::generate::Product;
use super::kustomization::{FILES, Kustomization};
use super::loader::Loader;
use super::origin::Origin;
use super::plugins;
use super::references;
use super::set::Set;
use super::sort;
use super::transform::{self, Hash, Transform as _, trouble};
use super::variables::{self, Variable};
use super::{Built, Options};
use api::yaml;

/// What is gathered on the way up.
#[derive(Default)]
struct Gathered {
    set: Set,
    config: Config,
    variables: Vec<Variable>,
}

/// One kustomization of those that belong together.
struct Target<'a> {
    loader: &'a Loader<'a>,
    asked: Kustomization,
    /// The name of its file.
    file: &'static str,
    /// Where it is, if that is to be told.
    origin: Option<Origin>,
    /// What `buildMetadata` says at the top.
    metadata: Vec<String>,
}

/// Builds what a folder or repository has.
///
/// # Errors
/// What is wrong, in upstream's words.
pub(super) fn build(loader: &Loader<'_>, options: &Options) -> Result<Built, String> {
    let mut warnings = Vec::new();
    let mut target = Target::open(loader, &mut warnings)?;
    target.metadata.clone_from(&target.asked.build_metadata);
    target.origin = (!target.metadata.is_empty()).then(Origin::default);
    let mut gathered = target.gather(Gathered::default(), &mut warnings)?;
    Hash.apply(&mut gathered.set)?;
    references::fix(&mut gathered.set, &gathered.config.name_reference)?;
    let unused = variables::resolve(&mut gathered.set, &gathered.variables, &gathered.config)?;
    if !unused.is_empty() {
        warnings.push(format!("well-defined vars that were never replaced: {}", unused.join(",")));
    }
    let mut set = gathered.set;
    set.all().retain(|resource| {
        let texts = resource.texts("annotations");
        texts.iter().all(|(key, text)| key != "config.kubernetes.io/local-config" || text == "false")
    });
    if let Some(order) = target.asked.sort_options.as_ref().or(options.order.as_ref()) {
        sort::sort(&mut set, order)?;
    }
    let says = |option: &str| target.metadata.iter().any(|said| said == option);
    if says("managedByLabel") || options.managed_by_label {
        transform::managed_by_label().apply(&mut set)?;
    }
    let (origins, transformations) = (says("originAnnotations"), says("transformerAnnotations"));
    let objects = set
        .into_resources()
        .into_iter()
        .map(|resource| resource.into_value(origins, transformations))
        .collect();
    Ok(Built { objects, warnings })
}

impl<'a> Target<'a> {
    fn open(loader: &'a Loader<'a>, warnings: &mut Vec<String>) -> Result<Self, String> {
        let found = FILES.iter().filter_map(|file| Some((*file, loader.read(file).ok()?)));
        let (file, content) = match found.collect::<Vec<_>>().as_slice() {
            [] => {
                return Err(format!(
                    "unable to find one of 'kustomization.yaml', 'kustomization.yml' or 'Kustomization' in directory \
                     '{}'",
                    loader.root()
                ));
            }
            [(file, content)] => (*file, yaml::decode_text(content).into_owned()),
            _ => return Err(format!("Found multiple kustomization files under: {}\n", loader.root())),
        };
        let document = yaml::nodes_v1_1(&content).map_err(|why| format!("invalid Kustomization: {why}"))?;
        let value = document.first().map(yaml::Node::value).unwrap_or_default();
        let (asked, more) = Kustomization::parse(value, &loader.root())?;
        warnings.extend(more);
        Ok(Self { loader, asked, file, origin: None, metadata: Vec::new() })
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        self.loader.read(path).map_err(Failure::into_text)
    }

    /// Adds what this kustomization has to what is there; a component changes that too.
    fn gather(&self, mut gathered: Gathered, warnings: &mut Vec<String>) -> Result<Gathered, String> {
        for path in &self.asked.resources {
            self.resource(&mut gathered, path, warnings)
                .map_err(|why| format!("accumulating resources: {why}"))?;
        }
        self.configure(&mut gathered.config)?;
        self.generate(&mut gathered.set)?;
        for path in &self.asked.components {
            let within = |why: String| format!("accumulating components: {why}");
            let loader = self.loader.below(path).map_err(|why| within(format!("loader.New {why:?}")))?;
            gathered = self
                .component(gathered, &loader, path, warnings)
                .map_err(|why| within(format!("accumulateDirectory: {why:?}")))?;
        }
        self.transform(&mut gathered)?;
        self.validate(&mut gathered.set)?;
        let own = self.asked.vars.as_deref().unwrap_or_default();
        variables::add(&mut gathered.variables, &mut gathered.set, own)
            .map_err(|why| format!("merging vars: {why}"))?;
        Ok(gathered)
    }

    /// A file with objects, or else another kustomization.
    fn resource(
        &self,
        gathered: &mut Gathered,
        path: &str,
        warnings: &mut Vec<String>,
    ) -> Result<(), String> {
        let failure = match self.file(&mut gathered.set, path) {
            Ok(()) => return Ok(()),
            Err(Failure::Refused(why)) => return Err(why),
            Err(failure) => failure,
        };
        let is_malformed = matches!(failure, Failure::Malformed(_));
        let why_no_file = failure.into_text();
        let within = |why: String| format!("accumulation err='{why_no_file}': {why}");
        let loader = match self.loader.below(path) {
            Ok(loader) => loader,
            Err(_) if is_malformed => return Err(why_no_file),
            Err(why) => return Err(within(why)),
        };
        let below = self.below(&loader, path, warnings).map_err(within)?;
        if below.asked.is_component() {
            return Err(within(format!("expected kind != 'Component' for path '{}'", loader.root())));
        }
        let recursed =
            |why: String| within(format!("recursed accumulation of path '{}': {why}", loader.root()));
        let more = below.gather(Gathered::default(), warnings).map_err(recursed)?;
        let merged = |why: String| within(format!("recursed merging from path '{}': {why}", loader.root()));
        gathered.set.add_all(more.set).map_err(merged)?;
        gathered.config.add(&more.config).map_err(merged)?;
        variables::merge(&mut gathered.variables, &more.variables).map_err(merged)
    }

    fn file(&self, set: &mut Set, path: &str) -> Result<(), Failure> {
        let blame = |why: String| format!("accumulating resources from '{path}': {why}");
        let content = self.loader.read(path).map_err(|failure| match failure {
            Failure::Refused(why) => Failure::Refused(blame(why)),
            other => Failure::Other(blame(other.into_text())),
        })?;
        let text = yaml::decode_text(&content);
        let resources = documents::resources(&text).map_err(|failure| match failure {
            malformed @ Failure::Malformed(_) => Failure::Malformed(blame(malformed.in_file(path))),
            other => Failure::Other(blame(other.into_text())),
        })?;
        for mut resource in resources {
            resource.origin = self.origin.as_ref().map(|origin| origin.below(path));
            set.add(resource)
                .map_err(|why| Failure::Other(format!("merging resources from '{path}': {why}")))?;
        }
        Ok(())
    }

    /// The kustomization at a path from here.
    fn below<'b>(
        &self,
        loader: &'b Loader<'b>,
        path: &str,
        warnings: &mut Vec<String>,
    ) -> Result<Target<'b>, String> {
        let opened = Target::open(loader, warnings)
            .map_err(|why| format!("couldn't make target for path '{}': {why}", loader.root()))?;
        let origin = self.origin.as_ref().map(|origin| origin.below(path));
        Ok(Target { origin, metadata: self.metadata.clone(), ..opened })
    }

    fn component(
        &self,
        gathered: Gathered,
        loader: &Loader<'_>,
        path: &str,
        warnings: &mut Vec<String>,
    ) -> Result<Gathered, String> {
        let below = self.below(loader, path, warnings)?;
        if !below.asked.is_component() {
            return Err(format!(
                "expected kind 'Component' for path '{}' but got '{}'",
                loader.root(),
                below.asked.kind
            ));
        }
        below
            .gather(gathered, warnings)
            .map_err(|why| format!("recursed accumulation of path '{}': {why}", loader.root()))
    }

    fn configure(&self, config: &mut Config) -> Result<(), String> {
        config.add(&Config::built_in())?;
        let value = |path: &String| {
            let text = yaml::decode_text(&self.read(path)?).into_owned();
            api::yaml::parse(&text).map_err(|error| api::text::chain(&error))
        };
        for path in &self.asked.configurations {
            config.add(&Config::parse(value(path)?)?)?;
        }
        for path in &self.asked.crds {
            let schemas =
                value(path).map_err(|why| format!("loading CRDs [{}]: {why}", self.asked.crds.join(" ")))?;
            config.add(&Config::of_schemas(&schemas)?)?;
        }
        Ok(())
    }

    fn generate(&self, set: &mut Set) -> Result<(), String> {
        let read = |path: &str| self.read(path);
        for (sources, product, kind) in [
            (&self.asked.config_map_generator, Product::ConfigMap, "ConfigMapGenerator"),
            (&self.asked.secret_generator, Product::Secret, "SecretGenerator"),
        ] {
            for source in sources {
                let mut resource = source.generate(product, &read)?;
                resource.origin = self.origin.as_ref().map(|origin| origin.of_builtin(self.file, kind));
                set.absorb(resource).map_err(|why| format!("merging from generator: {why}"))?;
            }
        }
        if let Some(chart) = self.asked.helm_charts.first() {
            let mut settings = self.asked.helm_globals.clone();
            settings.extend(chart.clone());
            let settings = Value::Object(settings);
            return Err(trouble("HelmChartInflationGenerator", &settings, "must specify --enable-helm"));
        }
        for plugin in self.plugins(&self.asked.generators)? {
            let mut resource = plugin.generate(&read)?;
            resource.origin = plugin.origin();
            set.absorb(resource).map_err(|why| format!("merging from generator: {why}"))?;
        }
        Ok(())
    }

    /// The configurations of plugins: in files, in folders, or said on the spot.
    fn plugins(&self, named: &[String]) -> Result<Vec<plugins::Plugin>, String> {
        let mut gathered = Gathered::default();
        for text in named {
            match documents::resources(text) {
                Ok(resources) => {
                    for mut resource in resources {
                        resource.origin = self.origin.as_ref().map(|origin| origin.below(self.file));
                        gathered.set.add(resource)?;
                    }
                }
                Err(_) => self.resource(&mut gathered, text, &mut Vec::new())?,
            }
        }
        gathered.set.into_resources().into_iter().map(plugins::Plugin::new).collect()
    }

    fn transform(&self, gathered: &mut Gathered) -> Result<(), String> {
        let read = |path: &str| self.read(path);
        let mut steps = Vec::new();
        for entry in transform::TABLE {
            let origin = self.origin.as_ref().map(|origin| origin.of_builtin(self.file, entry.kind));
            let work = (entry.wanted)(&self.asked, &gathered.config, &read)?;
            steps.extend(work.into_iter().map(|work| (work, origin.clone())));
        }
        for plugin in self.plugins(&self.asked.transformers)? {
            steps.push((plugin.transformer(&read)?, plugin.origin()));
        }
        for (work, origin) in steps {
            work.apply(&mut gathered.set)?;
            let Some(origin) = origin else { continue };
            for resource in gathered.set.all() {
                if resource.origin.is_some() {
                    resource.transformations.push(origin.clone());
                } else {
                    resource.origin = Some(origin.clone());
                }
            }
        }
        Ok(())
    }

    /// Runs plugins that may only look.
    fn validate(&self, set: &mut Set) -> Result<(), String> {
        let read = |path: &str| self.read(path);
        for plugin in self.plugins(&self.asked.validators)? {
            let before: Vec<_> = set.iter().map(|resource| resource.body.clone()).collect();
            plugin.transformer(&read)?.apply(set)?;
            if !set.iter().map(|resource| &resource.body).eq(&before) {
                return Err("validator shouldn't modify the resource map".to_owned());
            }
        }
        Ok(())
    }
}

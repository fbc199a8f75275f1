//! `get`: tables that the server lays out, or objects in a format; `-w` follows.

use std::sync::Arc;

use clap::Args;
use serde_json::{Value, json};
use wire::objects as pb;

use super::Verb;
use super::past::{self, Moment};
use crate::connection::discovery::Resource;
use crate::connection::request_log::Asked;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers::table::{Lines, Show, add};
use crate::printers::{self, Format, Style};
use crate::raw;
use crate::resource_builder::{self, Files, ResourceArg, Selection, Selectors};
use api::jsonpath::Template;

#[derive(Args)]
pub(crate) struct Get {
    /// TYPE, TYPE NAME, or TYPE/NAME
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    selectors: Selectors,
    /// json, yaml, name, wide, jsonpath=..., custom-columns=...
    #[arg(short = 'o', long, default_value = "")]
    output: String,
    /// Look in all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Show the past: a time ago (5m, 1h30m), a time (2026-01-31T14:05:00Z), or a resource version
    #[arg(long, value_name = "WHEN", conflicts_with_all = ["watch", "watch_only", "subresource"])]
    at: Option<Moment>,
    /// After listing, follow changes
    #[arg(short = 'w', long)]
    watch: bool,
    /// Follow changes without listing first
    #[arg(long)]
    watch_only: bool,
    /// Print all labels as the last column
    #[arg(long)]
    show_labels: bool,
    /// Print these labels as columns
    #[arg(short = 'L', long, value_delimiter = ',')]
    label_columns: Vec<String>,
    /// Print the kind before each name
    #[arg(long)]
    show_kind: bool,
    /// Print no headers
    #[arg(long)]
    no_headers: bool,
    /// Sort by a JSONPath
    #[arg(long, default_value = "")]
    sort_by: String,
    /// Do not fail where an object is not there
    #[arg(long)]
    ignore_not_found: bool,
    #[command(flatten)]
    style: Style,
    /// With -w: tell what happened to each object
    #[arg(long)]
    output_watch_events: bool,
    /// Let the server lay out tables, as is always done
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    server_print: Option<bool>,
    /// Print what the server has at a path, such as /readyz
    #[arg(long, value_name = "PATH")]
    raw: Option<String>,
    /// A subresource, such as status or scale
    #[arg(long, default_value = "")]
    subresource: String,
    /// Read lists in chunks of this size
    #[arg(long, default_value_t = 500)]
    chunk_size: u64,
}

/// What one request asks for.
struct Ask {
    resource: Arc<Resource>,
    namespace: String,
    name: Option<String>,
}

impl Verb for Get {
    async fn run(self, kube: &Kube) -> Result<(), Error> {
        if let Some(path) = &self.raw {
            return self.raw(kube, path).await;
        }
        if self.output_watch_events && !self.watch && !self.watch_only {
            return Err(Error::message(
                "--output-watch-events option can only be used with --watch or --watch-only",
            ));
        }
        let format = self.style.format(&self.output)?;
        let asks = self.asks(kube).await?;
        if self.watch || self.watch_only {
            return self.follow(kube, &format, &asks).await;
        }
        if format.is_table() {
            self.tables(kube, &format, &asks).await
        } else {
            self.objects(kube, &format, &asks).await
        }
    }
}

impl Get {
    async fn raw(&self, kube: &Kube, path: &str) -> Result<(), Error> {
        let wrong = if self.watch || self.watch_only || !self.selectors.selector.is_empty() {
            "--raw may not be specified with other flags that filter the server request or alter the output"
        } else if !self.output.is_empty() {
            "--raw and --output are mutually exclusive"
        } else if !self.words.is_empty() {
            "arguments may not be passed when --raw is specified"
        } else {
            return raw::raw(kube, http::Method::GET, path, &Files::default()).await;
        };
        Err(Error::message(wrong))
    }

    async fn asks(&self, kube: &Kube) -> Result<Vec<Ask>, Error> {
        let selection = Selection::new(&self.words, &self.files).select(&self.selectors);
        selection.validate()?;
        if !self.files.is_empty() {
            let infos = resource_builder::resolve(kube, &selection).await?;
            let ask = |info: crate::resource_info::Info| Ask {
                resource: info.resource,
                namespace: info.namespace,
                name: Some(info.name),
            };
            return Ok(infos.into_iter().map(ask).collect());
        }
        let wanted = resource_builder::parse_args(kube.discovery().await?, &self.words)?;
        if wanted.is_empty() {
            return Err(Error::message(
                "You must specify the type of resource to get. Use \"kubectl api-resources\" for a complete list of \
                 supported resources.",
            ));
        }
        if self.all_namespaces && wanted.iter().any(|one| one.name.is_some()) {
            return Err(Error::message("a resource cannot be retrieved by name across all namespaces"));
        }
        if !self.subresource.is_empty() && wanted.iter().any(|one| one.name.is_none()) {
            return Err(Error::message("subresource cannot be used when bulk resources are specified"));
        }
        let namespace = if self.all_namespaces { String::new() } else { kube.namespace()? };
        let several = wanted.len() > 1;
        Ok(wanted
            .into_iter()
            .filter(|ResourceArg { resource, name }| name.is_some() || !several || resource.can("list"))
            .map(|ResourceArg { resource, name }| Ask {
                namespace: if resource.namespaced { namespace.clone() } else { String::new() },
                resource,
                name,
            })
            .collect())
    }

    async fn fetch(&self, kube: &Kube, ask: &Ask, form: pb::Form) -> Result<Vec<Value>, Error> {
        let target = client::Target {
            subresource: self.subresource.clone(),
            ..ask.resource.target(&ask.namespace, ask.name.as_deref().unwrap_or_default())
        };
        let mut objects = kube.client().await?.objects();
        if let Some(moment) = &self.at {
            let selectors = (self.selectors.selector.as_str(), self.selectors.field_selector.as_str());
            let revision = moment.revision(kube).await?;
            return past::fetch(kube, target, selectors, (revision, form)).await;
        }
        if ask.name.is_some() {
            let asked = Asked::of("GET", &target);
            let request = pb::GetRequest { target: Some(target), form: form.into(), ..Default::default() };
            let answer = async { objects.get(request).await.map_err(|error| client::of_grpc(&error)) };
            return Ok(vec![api::nesting::decode(&kube.ask(&asked, answer).await?.into_inner().json)?]);
        }
        let mut found = Vec::new();
        let mut next = String::new();
        loop {
            let request = pb::ListRequest {
                target: Some(target.clone()),
                label_selector: self.selectors.selector.clone(),
                field_selector: self.selectors.field_selector.clone(),
                limit: self.chunk_size,
                continue_token: std::mem::take(&mut next),
                form: form.into(),
                ..Default::default()
            };
            let asked = Asked::of("GET", &target).with(&[
                ("continue", &request.continue_token),
                ("fieldSelector", &request.field_selector),
                ("labelSelector", &request.label_selector),
                ("limit", &self.chunk_size.to_string()),
            ]);
            let list = async { objects.list(request).await.map_err(|error| client::of_grpc(&error)) };
            let mut pages = kube.ask(&asked, list).await?.into_inner();
            while let Some(page) = pages.message().await? {
                for item in &page.items {
                    found.push(api::nesting::decode(item)?);
                }
                next = page.continue_token;
            }
            if next.is_empty() {
                return Ok(found);
            }
        }
    }

    fn show(&self, format: &Format, ask: &Ask, kinds: bool) -> Show {
        Show {
            wide: *format == Format::Wide,
            namespace: self.all_namespaces && ask.resource.namespaced,
            labels: self.show_labels,
            label_columns: self.label_columns.clone(),
            kind: (kinds || self.show_kind).then(|| ask.resource.label()),
            no_headers: self.no_headers,
            event: None,
        }
    }

    async fn tables(&self, kube: &Kube, format: &Format, asks: &[Ask]) -> Result<(), Error> {
        let kinds = asks.iter().any(|ask| ask.resource != asks[0].resource);
        let mut errors = Vec::new();
        let mut lines = Lines::default();
        let mut text = String::new();
        let mut last: Option<&Ask> = None;
        for ask in asks {
            let tables = match self.fetch(kube, ask, pb::Form::Table).await {
                Ok(tables) => tables,
                Err(error) if error.is_not_found() && self.ignore_not_found => continue,
                Err(error) => {
                    errors.push(error);
                    continue;
                }
            };
            let Some(mut table) = joined(tables) else { continue };
            if table["rows"].as_array().is_none_or(Vec::is_empty) {
                continue;
            }
            self.sort(&mut table)?;
            let fresh = last.is_none_or(|last| last.resource != ask.resource);
            if fresh && last.is_some() {
                text.push_str(&std::mem::take(&mut lines).take());
                text.push('\n');
            }
            add(&mut lines, &table, &table["columnDefinitions"], &self.show(format, ask, kinds), fresh);
            last = Some(ask);
        }
        text.push_str(&lines.take());
        printers::write(&text)?;
        if text.is_empty() && errors.is_empty() && !self.ignore_not_found {
            match asks.iter().find(|ask| ask.resource.namespaced && !ask.namespace.is_empty()) {
                Some(ask) => eprintln!("No resources found in {} namespace.", ask.namespace),
                None => eprintln!("No resources found"),
            }
        }
        Error::aggregate(errors)
    }

    fn sort(&self, table: &mut Value) -> Result<(), Error> {
        if self.sort_by.is_empty() {
            return Ok(());
        }
        let template = Template::parse(&self.sort_by)?;
        if let Some(rows) = table["rows"].as_array_mut() {
            rows.sort_by(|left, right| compare(&template, &left["object"], &right["object"]));
        }
        Ok(())
    }

    async fn objects(&self, kube: &Kube, format: &Format, asks: &[Ask]) -> Result<(), Error> {
        let mut found = Vec::new();
        let mut errors = Vec::new();
        for ask in asks {
            match self.fetch(kube, ask, pb::Form::Object).await {
                Ok(objects) => {
                    found.extend(objects.into_iter().map(|object| self.tidy(object, &ask.resource)))
                }
                Err(error) if error.is_not_found() && self.ignore_not_found => {}
                Err(error) => errors.push(error),
            }
        }
        if !self.sort_by.is_empty() {
            let template = Template::parse(&self.sort_by)?;
            found.sort_by(|left, right| compare(&template, left, right));
        }
        let single = asks.len() == 1 && asks[0].name.is_some();
        let value = if single { found.pop() } else { Some(printers::list_of(found)) };
        let nothing = errors.len() == asks.len() && !asks.is_empty();
        if let Some(value) = value.filter(|_| !nothing) {
            printers::write(&format.print(&value, !self.no_headers)?)?;
        }
        Error::aggregate(errors)
    }

    fn tidy(&self, mut object: Value, resource: &Resource) -> Value {
        self.style.trim(&mut object);
        if let Some(map) = object.as_object_mut() {
            // Elements of a list may come without their type.
            map.entry("apiVersion").or_insert_with(|| resource.api_version().into());
            map.entry("kind").or_insert_with(|| resource.kind.clone().into());
        }
        object
    }

    async fn follow(&self, kube: &Kube, format: &Format, asks: &[Ask]) -> Result<(), Error> {
        let [ask] = asks else {
            return Err(Error::message("you may only specify a single resource type"));
        };
        let form = if format.is_table() { pb::Form::Table } else { pb::Form::Object };
        let mut fields = self.selectors.field_selector.clone();
        if let Some(name) = &ask.name {
            // An object that is not there is an error, as in a plain get.
            self.fetch(kube, ask, pb::Form::Object).await?;
            fields = format!("metadata.name={name}");
        }
        let target = ask.resource.target(&ask.namespace, "");
        let options = client::ListOptions {
            namespace: ask.namespace.clone(),
            labels: self.selectors.selector.clone(),
            fields: fields.clone(),
            limit: 1,
            ..Default::default()
        };
        let revision = kube.client().await?.list_json(target.clone(), &options).await?.revision;
        let show = self.show(format, ask, false);
        let mut lines = Lines::default();
        let mut columns = Value::Null;
        if !self.watch_only {
            for value in self.fetch(kube, ask, form).await? {
                self.step(&mut lines, &mut columns, ("ADDED", value), (format, ask, &show))?;
            }
        }
        let request = pb::WatchRequest {
            target: Some(target),
            label_selector: self.selectors.selector.clone(),
            field_selector: fields,
            resource_version: revision.to_string(),
            form: form.into(),
            ..Default::default()
        };
        let mut batches = kube.watch(request).await?;
        while let Some(batch) = batches.message().await? {
            for event in batch.events {
                match event.r#type() {
                    pb::watch_event::Type::Bookmark | pb::watch_event::Type::Unspecified => {}
                    pb::watch_event::Type::Error => return Err(client::watch::failure(&event.json).into()),
                    kind => {
                        let value = api::nesting::decode(&event.json)?;
                        let word = match kind {
                            pb::watch_event::Type::Deleted => "DELETED",
                            pb::watch_event::Type::Modified => "MODIFIED",
                            _ => "ADDED",
                        };
                        self.step(&mut lines, &mut columns, (word, value), (format, ask, &show))?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Prints one listed or changed object, or a table of such.
    fn step(
        &self,
        lines: &mut Lines,
        columns: &mut Value,
        (event, value): (&'static str, Value),
        (format, ask, show): (&Format, &Ask, &Show),
    ) -> Result<(), Error> {
        if !format.is_table() {
            let mut value = self.tidy(value, &ask.resource);
            if self.output_watch_events {
                value = json!({"type": event, "object": value});
            }
            return printers::write(&format.print(&value, false)?);
        }
        let show = &Show { event: self.output_watch_events.then_some(event), ..show.clone() };
        if value["rows"].as_array().is_none_or(Vec::is_empty) {
            return Ok(());
        }
        let first = columns.is_null();
        if value["columnDefinitions"].as_array().is_some_and(|list| !list.is_empty()) {
            *columns = value["columnDefinitions"].clone();
        }
        add(lines, &value, columns, show, first);
        printers::write(&lines.take())
    }
}

/// The pages of one table as one.
fn joined(tables: Vec<Value>) -> Option<Value> {
    let mut tables = tables.into_iter();
    let mut first = tables.next()?;
    for mut table in tables {
        if let (Some(rows), Some(more)) = (first["rows"].as_array_mut(), table["rows"].as_array_mut()) {
            rows.append(more);
        }
    }
    Some(first)
}

fn compare(template: &Template, left: &Value, right: &Value) -> std::cmp::Ordering {
    let (left, right) = (template.values(left), template.values(right));
    match (left.first(), right.first()) {
        (Some(Value::Number(left)), Some(Value::Number(right))) => {
            left.as_f64().partial_cmp(&right.as_f64()).unwrap_or(std::cmp::Ordering::Equal)
        }
        (Some(left), Some(right)) => api::jsonpath::plain(left).cmp(&api::jsonpath::plain(right)),
        (left, right) => left.is_some().cmp(&right.is_some()),
    }
}

//! `get`: tables that the server lays out, or objects in a format; `-w` follows.

use futures::TryStreamExt as _;
use std::sync::Arc;

use clap::Args;
use serde_json::{Value, json};

use super::Verb;
use super::past::{self, Moment};
use crate::connection::discovery::Resource;
use crate::connection::transport::{EventType, Form, Query};
use crate::error::Error;
use crate::input::Files;
use crate::kube::Kube;
use crate::printers::sort::sort_by;
use crate::printers::table::{Lines, TableOptions, add};
use crate::printers::{self, Format, Style};
use crate::raw;
use crate::resource_builder::{self, ResourceArg, Selection, Selectors};

#[derive(Args)]
pub(crate) struct Get {
    /// TYPE, TYPE NAME, or TYPE/NAME
    words: Vec<String>,
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    selectors: Selectors,
    /// Output format: wide, json, yaml, kyaml, name, jsonpath=, go-template= or custom-columns=
    #[arg(short = 'o', long, default_value = "", value_name = "FORMAT")]
    output: String,
    /// Use all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Read an earlier state: a duration ago (5m), an RFC 3339 time or a resource version
    #[arg(long, value_name = "WHEN", conflicts_with_all = ["watch", "watch_only", "subresource"])]
    at: Option<Moment>,
    /// Keep watching for changes
    #[arg(short = 'w', long)]
    watch: bool,
    /// Watch for changes without listing first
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
    /// Omit the header row
    #[arg(long)]
    no_headers: bool,
    /// Sort by a field, such as .metadata.creationTimestamp
    #[arg(long, default_value = "", value_name = "JSONPATH")]
    sort_by: String,
    /// Succeed if an object does not exist
    #[arg(long)]
    ignore_not_found: bool,
    #[command(flatten)]
    style: Style,
    /// With --watch: print the type of each event
    #[arg(long)]
    output_watch_events: bool,
    /// Use the server's table columns; false prints only names and ages
    #[arg(long, default_value_t = true)]
    server_print: bool,
    /// Send the request to this API path and print the response
    #[arg(long, value_name = "PATH")]
    raw: Option<String>,
    /// Subresource to use, such as status or scale
    #[arg(long, default_value = "", value_name = "NAME")]
    subresource: String,
    /// Number of objects per list request; 0 disables pagination
    #[arg(long, default_value_t = 500, value_name = "COUNT")]
    chunk_size: u64,
}

/// One object or collection to get.
struct Request {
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
        if self.show_labels && !format.is_table() {
            return Err(Error::message(format!(
                "--show-labels option cannot be used with {} printer",
                self.output
            )));
        }
        let requests = self.requests(kube).await?;
        if self.watch || self.watch_only {
            return self.follow(kube, &format, &requests).await;
        }
        if format.is_table() {
            self.tables(kube, &format, &requests).await
        } else {
            self.objects(kube, &format, &requests).await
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
            return raw::send(kube, http::Method::GET, path, &Files::default()).await;
        };
        Err(Error::message(wrong))
    }

    async fn requests(&self, kube: &Kube) -> Result<Vec<Request>, Error> {
        let selection = Selection::new(&self.words, &self.files).select(&self.selectors);
        selection.validate()?;
        if !self.files.is_empty() {
            let infos = resource_builder::resolve(kube, &selection).await?;
            let request = |info: crate::resource_info::Info| Request {
                resource: info.resource,
                namespace: info.namespace,
                name: Some(info.name),
            };
            return Ok(infos.into_iter().map(request).collect());
        }
        let wanted = resource_builder::parse_args(kube.discovery().await?, &self.words)?;
        if wanted.is_empty() {
            return Err(Error::message(
                "You must specify the type of resource to get. Use \"kubectl api-resources\" for a complete list of \
                 supported resources.",
            ));
        }
        if self.all_namespaces && wanted.iter().any(|one| one.name.is_some() && one.resource.namespaced) {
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
            .map(|ResourceArg { resource, name }| Request {
                namespace: if resource.namespaced { namespace.clone() } else { String::new() },
                resource,
                name,
            })
            .collect())
    }

    fn query(&self, request: &Request, format: &Format) -> Query {
        let target = client::Target {
            subresource: self.subresource.clone(),
            ..request.resource.target(&request.namespace, request.name.as_deref().unwrap_or_default())
        };
        let form = if !format.is_table() || !self.server_print {
            Form::Object
        } else if self.sort_by.is_empty() || self.watch || self.watch_only {
            Form::Table
        } else {
            Form::TableWithObjects
        };
        Query {
            labels: self.selectors.selector.clone(),
            fields: self.selectors.field_selector.clone(),
            form,
            ..Query::new(target)
        }
    }

    async fn fetch(&self, kube: &Kube, request: &Request, format: &Format) -> Result<Vec<Value>, Error> {
        match &self.at {
            Some(moment) => {
                past::fetch(kube, self.query(request, format), moment.revision(kube).await?).await
            }
            None => Ok(kube.query(self.query(request, format)).await?.items),
        }
    }

    fn show(&self, format: &Format, request: &Request, kinds: bool) -> TableOptions {
        TableOptions {
            wide: *format == Format::Wide,
            namespace: self.all_namespaces && request.resource.namespaced,
            labels: self.show_labels,
            label_columns: self.label_columns.clone(),
            kind: (kinds || self.show_kind).then(|| request.resource.label()),
            no_headers: self.no_headers,
            event: None,
        }
    }

    async fn tables(&self, kube: &Kube, format: &Format, requests: &[Request]) -> Result<(), Error> {
        let kinds = requests.iter().any(|request| request.resource != requests[0].resource);
        let mut errors = Vec::new();
        let mut lines = Lines::default();
        let mut text = String::new();
        let mut last: Option<&Request> = None;
        for request in requests {
            let tables = match self.fetch(kube, request, format).await {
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
            sort_by(table["rows"].as_array_mut().map_or(&mut [], Vec::as_mut_slice), &self.sort_by, |row| {
                &row["object"]
            })?;
            let fresh = last.is_none_or(|last| last.resource != request.resource);
            if fresh && last.is_some() {
                text.push_str(&std::mem::take(&mut lines).take());
                if !self.no_headers {
                    text.push('\n');
                }
            }
            add(&mut lines, &table, &table["columnDefinitions"], &self.show(format, request, kinds), fresh);
            last = Some(request);
        }
        text.push_str(&lines.take());
        printers::write(&text)?;
        if text.is_empty() && errors.is_empty() && !self.ignore_not_found {
            match requests.iter().find(|request| request.resource.namespaced && !request.namespace.is_empty())
            {
                Some(request) => eprintln!("No resources found in {} namespace.", request.namespace),
                None => eprintln!("No resources found"),
            }
        }
        Error::aggregate(errors)
    }

    async fn objects(&self, kube: &Kube, format: &Format, requests: &[Request]) -> Result<(), Error> {
        let mut objects = Vec::new();
        for request in requests {
            match self.fetch(kube, request, format).await {
                Err(error) if error.is_not_found() && self.ignore_not_found => {}
                result => objects.extend(kube.defer(result).unwrap_or_default()),
            }
        }
        if objects.is_empty() && self.ignore_not_found {
            return Ok(());
        }
        sort_by(&mut objects, &self.sort_by, |object| object)?;
        let is_directory = self.files.filenames.iter().any(|name| std::path::Path::new(name).is_dir());
        let is_single = matches!(requests, [Request { name: Some(_), .. }]) && !is_directory;
        let value = if is_single { objects.pop() } else { Some(printers::list_of(objects)) };
        value.map_or(Ok(()), |value| self.style.print(format, value, !self.no_headers))
    }

    async fn follow(&self, kube: &Kube, format: &Format, requests: &[Request]) -> Result<(), Error> {
        let [request] = requests else {
            return Err(Error::message(if self.files.filenames.is_empty() {
                "you may only specify a single resource type".to_owned()
            } else {
                format!(
                    "watch is only supported on individual resources and resource collections - {} resources were found",
                    requests.len()
                )
            }));
        };
        if request.name.is_some() && !self.ignore_not_found {
            self.fetch(kube, request, format).await?;
        }
        let query = self.query(request, format).into_collection();
        let list = kube.query(query.clone()).await?;
        let (mut lines, mut columns) = (Lines::default(), Value::Null);
        let mut print = |change: EventType, values: Vec<Value>| {
            if !format.is_table() {
                return values.into_iter().try_for_each(|object| self.print_event(format, change, object));
            }
            let Some(table) = joined(values).filter(|table| table["rows"].get(0).is_some()) else {
                return Ok(());
            };
            let is_first = columns.is_null();
            if table["columnDefinitions"].get(0).is_some() {
                columns = table["columnDefinitions"].clone();
            }
            let show = TableOptions {
                event: self.output_watch_events.then_some(change.as_str()),
                ..self.show(format, request, false)
            };
            add(&mut lines, &table, &columns, &show, is_first);
            printers::write(&lines.take())
        };
        if !self.watch_only {
            print(EventType::Added, list.items)?;
        }
        let mut events = kube.watch(Query { resource_version: list.resource_version, ..query }).await?;
        while let Some((change, value)) = events.try_next().await? {
            print(change, vec![value])?;
        }
        Ok(())
    }

    fn print_event(&self, format: &Format, change: EventType, object: Value) -> Result<(), Error> {
        match format {
            Format::Json if self.output_watch_events => {
                printers::write(&format!("{{\"type\":\"{}\",\"object\":{object}}}\n", change.as_str()))
            }
            _ if self.output_watch_events && *format != Format::Name => {
                self.style.print(format, json!({"type": change.as_str(), "object": object}), !self.no_headers)
            }
            _ => self.style.print(format, object, !self.no_headers),
        }
    }
}

/// Joins the chunks of a Table.
fn joined(tables: Vec<Value>) -> Option<Value> {
    tables.into_iter().map(into_table).reduce(|mut first, mut next| {
        match (first["rows"].as_array_mut(), next["rows"].as_array_mut()) {
            (Some(rows), Some(more)) => rows.append(more),
            (None, _) => return next,
            _ => {}
        }
        first
    })
}

/// A server may return the object instead of the Table that was requested.
fn into_table(value: Value) -> Value {
    if value["kind"] == "Table" {
        return value;
    }
    let age = crate::clock::age(
        value["metadata"]["creationTimestamp"].as_str().unwrap_or_default(),
        crate::clock::now(),
    );
    let row = json!({"cells": [value["metadata"]["name"], age], "object": value});
    json!({"columnDefinitions": [{"name": "Name"}, {"name": "Age"}], "rows": [row]})
}

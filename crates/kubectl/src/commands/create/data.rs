//! Config maps and secrets, from files and values.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine as _;
use clap::{Args, Subcommand};
use client::{ClientFiles, Material, Trust};
use serde_json::{Map, Value, json};

use crate::changes::WriteFlags;
use crate::error::Error;
use crate::input;

#[derive(Args)]
struct Common {
    name: String,
    /// Append a hash of the content to the name
    #[arg(long)]
    append_hash: bool,
    #[command(flatten)]
    how: WriteFlags,
}

#[derive(Args)]
pub(super) struct Data {
    /// A file, or every file of a directory; KEY=PATH names the key
    #[arg(long)]
    from_file: Vec<String>,
    /// Entry with a literal value
    #[arg(long, value_name = "KEY=VALUE")]
    from_literal: Vec<String>,
    /// File of KEY=VALUE lines
    #[arg(long, value_name = "FILE")]
    from_env_file: Vec<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Subcommand)]
pub(super) enum Secret {
    /// Create a Secret from files or literals
    Generic(Generic),
    /// Create a TLS Secret from a certificate and key
    Tls(Tls),
    /// Create an image pull Secret
    DockerRegistry(Registry),
}

#[derive(Args)]
pub(super) struct Generic {
    #[command(flatten)]
    data: Data,
    /// Secret type; defaults to Opaque
    #[arg(long = "type", default_value = "", value_name = "TYPE")]
    kind: String,
}

#[derive(Args)]
pub(super) struct Tls {
    /// Certificate chain, in PEM format
    #[arg(long, value_name = "FILE")]
    cert: String,
    /// Private key of the certificate, in PEM format
    #[arg(long, value_name = "FILE")]
    key: String,
    #[command(flatten)]
    common: Common,
}

#[derive(Args)]
pub(super) struct Registry {
    /// Registry address
    #[arg(long, default_value = "https://index.docker.io/v1/", value_name = "HOST")]
    docker_server: String,
    /// Registry user name
    #[arg(long, default_value = "", value_name = "NAME")]
    docker_username: String,
    /// Existing Docker config.json to use instead of the --docker-* flags
    #[arg(long, value_name = "[KEY=]FILE")]
    from_file: Vec<String>,
    /// Registry password or token
    #[arg(long, default_value = "", value_name = "PASSWORD")]
    docker_password: String,
    /// Email address of the registry account
    #[arg(long, default_value = "", value_name = "EMAIL")]
    docker_email: String,
    #[command(flatten)]
    common: Common,
}

fn encode(bytes: &[u8]) -> String {
    base64::engine::general_purpose::STANDARD.encode(bytes)
}

type Entries = BTreeMap<String, Vec<u8>>;

impl Common {
    fn secret(self, kind: &str, entries: Entries) -> (Value, WriteFlags) {
        let data: Map<_, _> = entries.into_iter().map(|(key, bytes)| (key, encode(&bytes).into())).collect();
        self.object(json!({"kind": "Secret", "type": kind, "data": data}))
    }

    /// Completes an object from the fields that its hash covers.
    fn object(self, mut object: Value) -> (Value, WriteFlags) {
        let mut hashed = object.clone();
        hashed["name"] = self.name.as_str().into();
        let name = if self.append_hash {
            format!("{}-{}", self.name, kustomize::name_suffix(&hashed))
        } else {
            self.name
        };
        object["apiVersion"] = "v1".into();
        object["metadata"] = json!({"name": name});
        if let Some(fields) = object.as_object_mut() {
            fields.retain(|_, value| *value != "" && *value != json!({}));
        }
        (object, self.how)
    }
}

impl Secret {
    pub(super) fn object(self) -> Result<(Value, WriteFlags), Error> {
        let (entries, kind, common) = match self {
            Self::Generic(Generic { data, kind }) => (data.read()?, kind, data.common),
            Self::Tls(tls) => (tls.read()?, "kubernetes.io/tls".to_owned(), tls.common),
            Self::DockerRegistry(registry) => {
                (registry.read()?, "kubernetes.io/dockerconfigjson".to_owned(), registry.common)
            }
        };
        Ok(common.secret(&kind, entries))
    }
}

impl Tls {
    fn read(&self) -> Result<Entries, Error> {
        let (certificate, key) =
            (input::read_text(&self.cert)?.into_bytes(), input::read_text(&self.key)?.into_bytes());
        let identity = Some((Material::Bytes(certificate.clone()), Material::Bytes(key.clone())));
        // Loading the pair checks that it is valid PEM and that the key matches.
        client::client_tls(&ClientFiles { trust: Trust::Anybody, identity, server_name: None }, &[])
            .map_err(|error| {
                Error::message(format!("tls: cannot use {} with {}: {error}", self.cert, self.key))
            })?;
        Ok([("tls.crt".to_owned(), certificate), ("tls.key".to_owned(), key)].into())
    }
}

impl Registry {
    fn read(&self) -> Result<Entries, Error> {
        const KEY: &str = ".dockerconfigjson";
        let Self {
            docker_server: server,
            docker_username: username,
            docker_password: password,
            docker_email: email,
            ..
        } = self;
        if !self.from_file.is_empty() {
            return read_files(&self.from_file, Some(KEY));
        }
        if username.is_empty() || password.is_empty() || server.is_empty() {
            return Err(Error::message(
                "either --from-file or the combination of --docker-username, --docker-password and --docker-server is required",
            ));
        }
        // Upstream's field order, so that both clients generate the same Secret.
        let fields = [
            ("username", username),
            ("password", password),
            ("email", email),
            ("auth", &encode(format!("{username}:{password}").as_bytes())),
        ];
        let fields: Vec<_> = fields
            .iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| format!("{name:?}:{}", json!(value)))
            .collect();
        let config = format!(r#"{{"auths":{{{}:{{{}}}}}}}"#, json!(server), fields.join(","));
        Ok([(KEY.to_owned(), api::json::escape_html(config).into_bytes())].into())
    }
}

impl Data {
    pub(super) fn config_map(self) -> Result<(Value, WriteFlags), Error> {
        let mut object = json!({"kind": "ConfigMap", "data": {}});
        for (key, bytes) in self.read()? {
            match String::from_utf8(bytes) {
                Ok(text) => object["data"][key] = text.into(),
                Err(error) => object["binaryData"][key] = encode(error.as_bytes()).into(),
            }
        }
        Ok(self.common.object(object))
    }

    fn read(&self) -> Result<Entries, Error> {
        let mut entries = read_files(&self.from_file, None)?;
        for literal in &self.from_literal {
            let (key, value) = literal.split_once('=').ok_or_else(|| {
                Error::message(format!("invalid literal source {literal}, expected key=value"))
            })?;
            insert(&mut entries, key, value.into())?;
        }
        for path in self.from_env_file.iter().flat_map(|list| input::split_paths(list)) {
            for (key, value) in input::read_env_file(path)? {
                insert(&mut entries, &key, value.into())?;
            }
        }
        Ok(entries)
    }
}

fn read_files(sources: &[String], default_key: Option<&str>) -> Result<Entries, Error> {
    let mut entries = Entries::new();
    for source in sources.iter().flat_map(|list| input::split_paths(list)) {
        let (key, path) =
            source.split_once('=').map_or((default_key, source), |(key, path)| (Some(key), path));
        let files = match (Path::new(path).is_dir(), key) {
            (false, _) => vec![path.into()],
            (true, Some(_)) => return Err(Error::message("cannot give a key name for a directory path")),
            (true, None) => std::fs::read_dir(path)?
                .collect::<Result<Vec<_>, _>>()?
                .iter()
                .map(std::fs::DirEntry::path)
                .filter(|path| path.is_file())
                .collect::<Vec<_>>(),
        };
        for file in files {
            insert(
                &mut entries,
                key.unwrap_or(&file.file_name().unwrap_or_default().to_string_lossy()),
                input::read_bytes(&file.to_string_lossy())?,
            )?;
        }
    }
    Ok(entries)
}

fn insert(entries: &mut Entries, key: &str, value: Vec<u8>) -> Result<(), Error> {
    let reasons = api::names::config_map_key(key);
    if !reasons.is_empty() {
        return Err(Error::message(format!("{key:?} is not a valid key name: {}", reasons.join(";"))));
    }
    match entries.insert(key.to_owned(), value) {
        Some(_) => {
            Err(Error::message(format!("cannot add key {key:?}, another key by that name already exists")))
        }
        None => Ok(()),
    }
}

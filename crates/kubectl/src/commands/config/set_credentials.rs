//! `config set-credentials`.

use clap::Args;
use serde_json::{Value, json};

use super::change::{entry, put, put_file};
use crate::connection::kubeconfig_file as file;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers;

#[derive(Args)]
pub(super) struct SetCredentials {
    /// The user
    name: String,
    /// TLS client certificate
    #[arg(id = "client-certificate", long, value_name = "FILE")]
    certificate: Option<String>,
    /// Private key of the certificate, in PEM format
    #[arg(id = "client-key", long, value_name = "FILE")]
    key: Option<String>,
    /// A bearer token
    #[arg(long)]
    token: Option<String>,
    /// User name for HTTP basic authentication
    #[arg(long)]
    username: Option<String>,
    /// Password for HTTP basic authentication
    #[arg(long)]
    password: Option<String>,
    /// Store the contents of the files instead of their paths
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    embed_certs: Option<bool>,
    /// Auth provider; only oidc can be used to connect
    #[arg(long, value_name = "NAME")]
    auth_provider: Option<String>,
    /// Auth provider setting; KEY- removes it
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',')]
    auth_provider_arg: Vec<String>,
    /// Executable of the exec credential plugin
    #[arg(long, value_name = "COMMAND")]
    exec_command: Option<String>,
    /// API version of the plugin, such as client.authentication.k8s.io/v1
    #[arg(long, value_name = "VERSION")]
    exec_api_version: Option<String>,
    /// Argument of the plugin
    #[arg(long, value_name = "ARG", value_delimiter = ',')]
    exec_arg: Vec<String>,
    /// Environment variable of the plugin; KEY- removes it
    #[arg(long, value_name = "KEY=VALUE")]
    exec_env: Vec<String>,
    /// The plugin's need for standard input: Never, IfAvailable or Always
    #[arg(long, value_name = "MODE", value_parser = ["Never", "IfAvailable", "Always"])]
    exec_interactive_mode: Option<String>,
    /// Pass the cluster's address and CA to the plugin
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    exec_provide_cluster_info: Option<bool>,
}

impl SetCredentials {
    pub(super) fn run(&self, kube: &Kube) -> Result<(), Error> {
        let embed = self.embed_certs == Some(true);
        if embed && self.certificate.is_none() && self.key.is_none() {
            return Err(Error::message("you must specify a --client-certificate or --client-key to embed"));
        }
        let set = |value: &Option<String>| value.as_ref().is_some_and(|value| !value.is_empty());
        if set(&self.token) && (set(&self.username) || set(&self.password)) {
            return Err(Error::message(
                "you cannot specify more than one authentication method at the same time: token, basicAuth",
            ));
        }
        file::update(&file::path_of(&kube.config_flags.paths(), "users", &self.name)?, |config| {
            let (content, _) = entry(config, "users", &self.name);
            put_file(content, "client-certificate", self.certificate.as_ref(), embed)?;
            put_file(content, "client-key", self.key.as_ref(), embed)?;
            put(content, "token", self.token.as_ref());
            put(content, "username", self.username.as_ref());
            put(content, "password", self.password.as_ref());
            if let Some(map) = content.as_object_mut() {
                // A token and basic authentication exclude each other.
                if set(&self.token) {
                    map.remove("username");
                    map.remove("password");
                    map.remove("tokenFile");
                } else if set(&self.username) || set(&self.password) {
                    map.remove("token");
                    map.remove("tokenFile");
                }
            }
            self.set_auth_provider(content)?;
            self.set_exec(content)
        })?;
        printers::line(format!("User {:?} set.", self.name))
    }

    fn set_auth_provider(&self, user: &mut Value) -> Result<(), Error> {
        if let Some(name) = &self.auth_provider
            && user["auth-provider"]["name"] != **name
        {
            user["auth-provider"] = json!({"name": name});
        }
        let Some(provider) = user.get_mut("auth-provider").filter(|provider| provider.is_object()) else {
            return Ok(());
        };
        for setting in &self.auth_provider_arg {
            let (key, value) = parse_setting(setting)?;
            api::patch::merge_patch(provider, json!({"config": {key: value}}));
        }
        Ok(())
    }

    fn set_exec(&self, user: &mut Value) -> Result<(), Error> {
        if let Some(command) = &self.exec_command {
            if !user["exec"].is_object() {
                user["exec"] = json!({"env": null, "provideClusterInfo": false});
            }
            user["exec"]["command"] = command.as_str().into();
            user["exec"]["args"] = Value::Null;
        }
        let Some(exec) = user.get_mut("exec").filter(|exec| exec.is_object()) else { return Ok(()) };
        put(exec, "apiVersion", self.exec_api_version.as_ref());
        put(exec, "interactiveMode", self.exec_interactive_mode.as_ref());
        if exec["apiVersion"] == "client.authentication.k8s.io/v1beta1" && exec["interactiveMode"].is_null() {
            exec["interactiveMode"] = "IfAvailable".into();
        }
        if !self.exec_arg.is_empty() {
            exec["args"] = json!(self.exec_arg);
        }
        if let Some(provides) = self.exec_provide_cluster_info {
            exec["provideClusterInfo"] = provides.into();
        }
        for setting in &self.exec_env {
            let (name, value) = parse_setting(setting)?;
            let mut env = exec["env"].as_array().cloned().unwrap_or_default();
            env.retain(|variable| variable["name"] != name);
            env.extend(value.map(|value| json!({"name": name, "value": value})));
            exec["env"] = env.into();
        }
        Ok(())
    }
}

fn parse_setting(text: &str) -> Result<(&str, Option<&str>), Error> {
    let setting = text
        .split_once('=')
        .map(|(key, value)| (key, Some(value)))
        .or_else(|| Some((text.strip_suffix('-')?, None)));
    setting.ok_or_else(|| Error::message(format!("invalid setting {text:?}: expected KEY=VALUE or KEY-")))
}

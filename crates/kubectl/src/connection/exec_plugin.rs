//! Exec credential plugins (`users[].user.exec`, `client.authentication.k8s.io`).

use std::process::{Command, Stdio};

use client::kubeconfig::Session;
use client::{Material, Trust};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::Error;
use crate::terminal;

const GROUP: &str = "client.authentication.k8s.io/";
/// Passes the ExecCredential request to the plugin.
const VARIABLE: &str = "KUBERNETES_EXEC_INFO";

/// How a program is called.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Plugin {
    api_version: String,
    command: String,
    args: Option<Vec<String>>,
    env: Option<Vec<Variable>>,
    install_hint: Option<String>,
    #[serde(default)]
    provide_cluster_info: bool,
    interactive_mode: Option<String>,
    /// The cluster's `client.authentication.k8s.io/exec` extension.
    #[serde(skip)]
    pub(super) cluster_config: Option<Value>,
}

#[derive(Clone, Debug, Deserialize)]
struct Variable {
    name: String,
    value: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Credentials {
    token: String,
    client_certificate_data: String,
    client_key_data: String,
    expiration_timestamp: Option<api::metav1::Time>,
}

impl Plugin {
    /// Reads the `exec` of a user.
    pub(crate) fn parse(exec: &Value, user: &str) -> Result<Self, Error> {
        let plugin = Self::deserialize(exec)
            .map_err(|error| Error::message(format!("invalid exec plugin configuration: {error}")))?;
        let version = plugin.api_version.strip_prefix(GROUP);
        if !version.is_some_and(|version| ["v1", "v1beta1"].contains(&version)) {
            return Err(Error::message(format!("exec plugin: invalid apiVersion {:?}", plugin.api_version)));
        }
        if version == Some("v1") && plugin.interactive_mode.is_none() {
            return Err(Error::message(format!(
                "interactiveMode must be specified for {user} to use exec authentication plugin"
            )));
        }
        Ok(plugin)
    }

    /// Runs the plugin, unless the session has a token or certificate already or `check` forbids it.
    /// Returns the session with the credentials, and their expiry.
    pub(crate) fn complete(
        &self,
        mut session: Session,
        check: impl FnOnce(&str) -> Result<(), Error>,
    ) -> Result<(Session, Option<jiff::Timestamp>), Error> {
        if session.token.is_some() || session.identity.is_some() {
            return Ok((session, None));
        }
        check(&self.command)?;
        let credentials = self.ask(&session)?;
        let bytes = |text: String| Material::Bytes(text.into_bytes());
        if !credentials.token.is_empty() {
            session.token = Some(bytes(credentials.token));
        }
        if !credentials.client_key_data.is_empty() {
            let (certificate, key) = (credentials.client_certificate_data, credentials.client_key_data);
            session.identity = Some((bytes(certificate), bytes(key)));
        }
        Ok((session, credentials.expiration_timestamp.map(|time| time.0)))
    }

    fn is_interactive(&self) -> Result<bool, Error> {
        match self.interactive_mode.as_deref().unwrap_or("IfAvailable") {
            "Never" => Ok(false),
            "IfAvailable" => Ok(terminal::is_input() && !terminal::is_input_reserved()),
            "Always" if terminal::is_input_reserved() => Err(Error::message(
                "exec plugin cannot support interactive mode: standard input is unavailable: \
                 used by stdin resource manifest reader",
            )),
            "Always" if terminal::is_input() => Ok(true),
            "Always" => Err(Error::message(
                "exec plugin cannot support interactive mode: standard input is not a terminal",
            )),
            other => Err(Error::message(format!("exec plugin: unknown interactiveMode {other:?}"))),
        }
    }

    fn ask(&self, session: &Session) -> Result<Credentials, Error> {
        let is_interactive = self.is_interactive()?;
        let mut request = json!({
            "kind": "ExecCredential", "apiVersion": self.api_version, "spec": {"interactive": is_interactive},
        });
        if self.provide_cluster_info {
            request["spec"]["cluster"] = cluster(session)?;
            if let Some(config) = &self.cluster_config {
                request["spec"]["cluster"]["config"] = config.clone();
            }
        }
        let variables = self.env.iter().flatten().map(|variable| (&variable.name, &variable.value));
        let output = Command::new(&self.command)
            .args(self.args.iter().flatten())
            .envs(variables)
            .env(VARIABLE, request.to_string())
            .stdin(if is_interactive { Stdio::inherit() } else { Stdio::null() })
            .stderr(Stdio::inherit())
            .output()
            .map_err(|error| self.not_run(&error))?;
        if !output.status.success() {
            let code =
                output.status.code().map_or_else(|| output.status.to_string(), |code| code.to_string());
            return Err(Error::message(format!(
                "getting credentials: exec: executable {} failed with exit code {code}",
                self.command
            )));
        }
        // The output may hold a secret, so errors never quote it.
        let answer: Value = api::yaml::parse(&api::yaml::decode_text(&output.stdout))
            .ok()
            .filter(Value::is_object)
            .ok_or_else(|| {
                Error::message(
                    "getting credentials: decoding stdout: json parse error: expected an ExecCredential",
                )
            })?;
        self.read(&answer).map_err(|why| Error::message(format!("getting credentials: exec plugin {why}")))
    }

    fn read(&self, answer: &Value) -> Result<Credentials, String> {
        if answer["apiVersion"] != *self.api_version {
            return Err(format!(
                "is configured to use API version {}, plugin returned version {}",
                self.api_version,
                answer["apiVersion"].as_str().unwrap_or_default()
            ));
        }
        if !answer["status"].is_object() {
            return Err("didn't return a status field".to_owned());
        }
        let found = Credentials::deserialize(&answer["status"]).map_err(|_| "returned a malformed status")?;
        match (found.client_certificate_data.is_empty(), found.client_key_data.is_empty()) {
            (true, true) if found.token.is_empty() => {
                Err("didn't return a token or cert/key pair".to_owned())
            }
            (true, false) | (false, true) => Err("returned only certificate or key, not both".to_owned()),
            _ => Ok(found),
        }
    }

    fn not_run(&self, error: &std::io::Error) -> Error {
        if error.kind() != std::io::ErrorKind::NotFound {
            return Error::message(format!("getting credentials: exec: run {}: {error}", self.command));
        }
        let hint = self.install_hint.as_ref().map(|hint| format!("\n\n{hint}")).unwrap_or_default();
        Error::message(format!(
            "getting credentials: exec: executable {} not found\n\nIt looks like you are trying to use a client-go \
             credential plugin that is not installed.{hint}",
            self.command
        ))
    }
}

/// The cluster, as the program may need to know it.
fn cluster(session: &Session) -> Result<Value, Error> {
    use base64::Engine as _;
    let mut cluster = json!({"server": session.server});
    if let Some(authority) = session.trust.authority() {
        let authority = base64::engine::general_purpose::STANDARD.encode(authority.read()?);
        cluster["certificate-authority-data"] = authority.into();
    }
    if matches!(session.trust, Trust::Anybody) {
        cluster["insecure-skip-tls-verify"] = true.into();
    }
    if let Some(name) = &session.server_name {
        cluster["tls-server-name"] = name.as_str().into();
    }
    Ok(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn any(_: &str) -> Result<(), Error> {
        Ok(())
    }

    fn session() -> Session {
        let config = json!({"clusters": [{"name": "c", "cluster": {"server": "https://c"}}],
            "contexts": [{"name": "", "context": {"cluster": "c"}}]});
        let config: client::kubeconfig::Kubeconfig = serde_json::from_value(config).expect("a kubeconfig");
        config.session(None).expect("a session")
    }

    fn plugin(script: &str) -> Plugin {
        Plugin::parse(
            &json!({"apiVersion": "client.authentication.k8s.io/v1", "command": "sh",
            "args": ["-c", script], "env": [{"name": "SECRET", "value": "abc"}], "provideClusterInfo": true,
            "interactiveMode": "Never", "installHint": "install it"}),
            "user",
        )
        .expect("a plugin")
    }

    fn answering(status: &str) -> Plugin {
        let start = r#"{\"apiVersion\": \"client.authentication.k8s.io/v1\", \"status\": "#;
        plugin(&format!("echo \"{start}{}}}\"", status.replace('"', "\\\"")))
    }

    #[test]
    fn a_program_gives_a_token_or_a_certificate() {
        let with_token = answering(r#"{"token": "$SECRET"}"#).complete(session(), any).expect("a token").0;
        assert!(matches!(&with_token.token, Some(Material::Bytes(bytes)) if bytes == b"abc"));
        let kept = plugin("exit 1").complete(with_token, any).expect("nobody is asked").0;
        assert!(kept.identity.is_none());
        let both = r#"{"clientCertificateData": "c", "clientKeyData": "k"}"#;
        assert!(answering(both).complete(session(), any).expect("a certificate").0.identity.is_some());
        let told = plugin(&format!(
            "case \"${VARIABLE}\" in *https://c*) echo '{{\"apiVersion\": \"{GROUP}v1\", \"status\": {{\"token\": \"t\"}}}}';; esac"
        ));
        assert!(told.complete(session(), any).expect("it knows the cluster").0.token.is_some());
    }

    #[test]
    fn what_goes_wrong_is_said() {
        let missing = Plugin { command: "/nowhere/login".to_owned(), ..plugin("") };
        for (plugin, expected) in [
            (missing, "install it"),
            (plugin("exit 3"), "failed with exit code 3"),
            (plugin("echo secret"), "expected an ExecCredential"),
            (plugin("echo '{\"apiVersion\": \"x\"}'"), "plugin returned version x"),
            (answering("{}"), "didn't return a token"),
            (answering(r#"{"clientKeyData": "k"}"#), "not both"),
        ] {
            let error = plugin.complete(session(), any).map(|_| ()).expect_err("fails").to_string();
            assert!(error.contains(expected) && !error.contains("secret"), "{expected}: {error}");
        }
        let refused =
            plugin("exit 0").complete(session(), |name| Err(Error::message(format!("{name} may not"))));
        assert!(refused.is_err_and(|error| error.to_string() == "error: sh may not"));
        assert!(Plugin::parse(&json!({"apiVersion": "v9", "command": "x"}), "user").is_err());
    }
}

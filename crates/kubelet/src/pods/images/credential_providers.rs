//! Node-wide registry credentials: Docker's `config.json` and credential provider plugins, whose
//! responses are cached for the duration that they name.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use api::types::core::v1::Pod;
use container_runtime::images::credentials::{Credentials, fits};
use container_runtime::pod;
use container_runtime::time::monotonic;
use oci_client::Reference;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

use super::service_account_tokens::{Account, TokenAttributes};
use crate::cluster::Cluster;

/// How long a program may take (upstream's).
const LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Configuration {
    providers: Vec<Provider>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Provider {
    name: String,
    match_images: Vec<String>,
    #[serde(default)]
    default_cache_duration: String,
    api_version: String,
    #[serde(default)]
    args: Vec<String>,
    #[serde(default)]
    env: Vec<Variable>,
    /// What it wants to know of pods' service accounts.
    token_attributes: Option<TokenAttributes>,
}

impl Provider {
    fn check(&self) -> Result<(), String> {
        if self.match_images.is_empty() {
            return Err("at least 1 item in matchImages is required".to_owned());
        }
        if api::duration::parse(&self.default_cache_duration).is_none() {
            return Err("defaultCacheDuration is required: 1h30m, 0s".to_owned());
        }
        let versions = ["v1", "v1beta1", "v1alpha1"];
        let version = self.api_version.strip_prefix("credentialprovider.kubelet.k8s.io/");
        if !version.is_some_and(|version| versions.contains(&version)) {
            return Err(format!("unsupported apiVersion {:?}", self.api_version));
        }
        match &self.token_attributes {
            Some(_) if version != Some("v1") => {
                Err("tokenAttributes is only supported for credentialprovider.kubelet.k8s.io/v1".to_owned())
            }
            Some(attributes) => attributes.check(),
            None => Ok(()),
        }
    }
}

#[derive(Clone, Debug, Deserialize)]
struct Variable {
    name: String,
    value: String,
}

/// The node's programs and files.
#[derive(Debug, Default)]
pub struct CredentialProviders {
    /// Those that `docker login` may have written; the first that can be read counts.
    files: Vec<PathBuf>,
    directory: PathBuf,
    list: Vec<Provider>,
    /// By program, service account, and what its answer is good for.
    remembered: Mutex<HashMap<(String, String, String), (Credentials, Instant)>>,
}

impl CredentialProviders {
    /// Reads a configuration; the programs are in `directory`.
    ///
    /// # Errors
    /// When it cannot be read, or names a program that is not there.
    pub fn read(file: &Path, directory: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?;
        let what = || format!("credential providers of {}", file.display());
        let configuration: Configuration =
            api::yaml::from_value(api::yaml::parse(&text).with_context(what)?).with_context(what)?;
        for provider in &configuration.providers {
            let is_plain = !provider.name.is_empty() && !provider.name.contains('/') && provider.name != "..";
            anyhow::ensure!(
                is_plain,
                "credential provider name {:?} is not a valid file name",
                provider.name
            );
            let program = directory.join(&provider.name);
            anyhow::ensure!(program.is_file(), "credential provider {} does not exist", program.display());
            provider
                .check()
                .map_err(|why| anyhow::anyhow!("credential provider {}: {why}", provider.name))?;
        }
        Ok(Self {
            files: Vec::new(),
            directory: directory.to_owned(),
            list: configuration.providers,
            remembered: Mutex::default(),
        })
    }

    /// The same, with the files of a kubelet's directory and of a home.
    #[must_use]
    pub fn with_files(self, root: &Path, home: &Path) -> Self {
        let [docker, top] = [home.join(".docker"), PathBuf::from("/.docker")];
        let new = [root, &docker, &top].map(|directory| directory.join("config.json"));
        let old = [root, home, Path::new("/")].map(|directory| directory.join(".dockercfg"));
        Self { files: new.into_iter().chain(old).collect(), ..self }
    }

    /// What the first file says that can be read.
    fn of_files(&self) -> Credentials {
        let read = |file: &PathBuf| {
            let all: Value = serde_json::from_slice(&std::fs::read(file).ok()?).ok()?;
            let auths = if file.ends_with(".dockercfg") { &all } else { &all["auths"] };
            Some(Credentials::from_auths(auths))
        };
        self.files.iter().find_map(read).unwrap_or_default()
    }

    /// What is known for an image, whoever wants it. A program that fails costs its registry,
    /// not the pull.
    pub async fn credentials(&self, image: &Reference) -> Credentials {
        let mut all = self.of_files();
        for provider in self.fitting(image).filter(|one| one.token_attributes.is_none()) {
            all = all.and(self.known(provider, image, &Account::default()).await);
        }
        all
    }

    /// What is known for an image that this pod wants: the programs that look at its service
    /// account say it.
    pub async fn credentials_of(&self, pod: &Pod, image: &Reference, cluster: &dyn Cluster) -> Credentials {
        let mut all = Credentials::default();
        let name = pod::spec(pod).service_account_name.as_deref().filter(|name| !name.is_empty());
        for provider in self.fitting(image) {
            let Some(attributes) = &provider.token_attributes else { continue };
            let Some(name) = name else {
                // A static pod, say.
                if !attributes.needs_account() {
                    all = all.and(self.known(provider, image, &Account::default()).await.of_node());
                }
                continue;
            };
            match attributes.account(pod, name, cluster).await {
                Ok(Some(account)) => {
                    let known = self.known(provider, image, &account).await;
                    all = all.and(known.of_account(&account.identity));
                }
                Ok(None) => {}
                Err(error) => {
                    let pod = pod::id(pod).full_name();
                    tracing::warn!(provider = provider.name, pod, %error, "cannot get a ServiceAccount");
                }
            }
        }
        all
    }

    fn fitting(&self, image: &Reference) -> impl Iterator<Item = &Provider> {
        let (address, path) = (image.registry().to_owned(), image.repository().to_owned());
        self.list.iter().filter(move |one| one.match_images.iter().any(|key| fits(key, &address, &path)))
    }

    /// What a program has said, or says now.
    async fn known(&self, provider: &Provider, image: &Reference, account: &Account) -> Credentials {
        let (address, path) = (image.registry(), image.repository());
        let keys = [format!("{address}/{path}"), address.to_owned(), String::new()];
        {
            let mut remembered = self.remembered.lock();
            remembered.retain(|_, (_, until)| monotonic() < *until);
            let key = |key: &String| (provider.name.clone(), account.key.clone(), key.clone());
            if let Some((known, _)) = keys.iter().find_map(|one| remembered.get(&key(one))) {
                return known.clone();
            }
        }
        let asked = self.ask(provider, &keys, account).await;
        asked.unwrap_or_else(|error| {
            tracing::warn!(provider = provider.name, error = format!("{error:#}"), "no credentials");
            Credentials::default()
        })
    }

    /// Asks a program; its answer is good for the image, its registry, or all.
    async fn ask(
        &self,
        provider: &Provider,
        keys: &[String; 3],
        account: &Account,
    ) -> anyhow::Result<Credentials> {
        let mut question = json!({
            "apiVersion": provider.api_version, "kind": "CredentialProviderRequest", "image": keys[0],
        });
        if !account.token.is_empty() {
            question["serviceAccountToken"] = account.token.as_str().into();
            question["serviceAccountAnnotations"] = json!(account.annotations);
        }
        let mut program = tokio::process::Command::new(self.directory.join(&provider.name))
            .args(&provider.args)
            .envs(provider.env.iter().map(|variable| (&variable.name, &variable.value)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let talking = async move {
            if let Some(mut stdin) = program.stdin.take() {
                stdin.write_all(question.to_string().as_bytes()).await?;
            }
            program.wait_with_output().await
        };
        let output = tokio::time::timeout(LIMIT, talking).await.context("the plugin timed out")??;
        anyhow::ensure!(
            output.status.success(),
            "{}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        );
        let answer: Value =
            serde_json::from_slice(&output.stdout).context("the response is not valid JSON")?;
        let is_known = answer["kind"] == "CredentialProviderResponse"
            && answer["apiVersion"].as_str().is_none_or(|version| version == provider.api_version);
        anyhow::ensure!(
            is_known,
            "the response has unexpected kind {} or apiVersion {}",
            answer["kind"],
            answer["apiVersion"]
        );
        let is_of_token = provider.token_attributes.as_ref().is_some_and(TokenAttributes::is_of_token);
        let mut auths = answer["auth"].as_object().into_iter().flatten();
        let is_token = |auth: &Value| auth["password"] == account.token.as_str();
        anyhow::ensure!(
            account.token.is_empty() || is_of_token || !auths.any(|(_, auth)| is_token(auth)),
            "returning the ServiceAccount token as the password requires cacheType Token"
        );
        let credentials = Credentials::from_auths(&answer["auth"]);
        let duration = answer["cacheDuration"].as_str().unwrap_or(&provider.default_cache_duration);
        let duration = api::duration::parse(duration).unwrap_or_default();
        let key = match answer["cacheKeyType"].as_str() {
            Some("Image") => &keys[0],
            Some("Registry") => &keys[1],
            Some("Global") => &keys[2],
            _ => anyhow::bail!("invalid cacheKeyType in the response: {}", answer["cacheKeyType"]),
        };
        if !duration.is_zero() {
            let entry = (credentials.clone(), monotonic() + duration);
            let key = (provider.name.clone(), account.key.clone(), key.clone());
            self.remembered.lock().insert(key, entry);
        }
        Ok(credentials)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_program_is_asked_once() {
        let dir = tempfile::tempdir().expect("temp dir");
        let program = dir.path().join("keys");
        let script = "read question\necho asked >> \"$COUNT\"\necho '{\"kind\": \"CredentialProviderResponse\", \
                      \"cacheKeyType\": \"Registry\", \"cacheDuration\": \"5m\", \
                      \"auth\": {\"*.example.com\": {\"username\": \"a\", \"password\": \"b\"}}}'\n";
        crate::testing::write_program(&program, script);
        let count = dir.path().join("count");
        let file = dir.path().join("config.yaml");
        let configuration = |name: &str| {
            format!(
                "kind: CredentialProviderConfig\nproviders:\n- name: {name}\n  matchImages: ['*.example.com']\n  \
                 defaultCacheDuration: 1m\n  apiVersion: credentialprovider.kubelet.k8s.io/v1\n  \
                 env: [{{name: COUNT, value: '{}'}}]\n",
                count.display()
            )
        };
        std::fs::write(&file, configuration("keys")).expect("write");
        let providers = CredentialProviders::read(&file, dir.path()).expect("reads");
        let asked = || std::fs::read_to_string(&count).unwrap_or_default().lines().count();
        let logins = async |image: &str| {
            let image: Reference = image.parse().expect("a reference");
            providers.credentials(&image).await.matching(image.registry(), &image).len()
        };
        assert_eq!((logins("elsewhere.org/x").await, asked()), (1, 0), "only none at all");
        assert_eq!((logins("r.example.com/x").await, asked()), (2, 1));
        assert_eq!((logins("r.example.com/y").await, asked()), (2, 1), "it is remembered for the registry");
        let whole = configuration("keys");
        let wrong = [
            configuration("missing"),
            configuration("../keys"),
            whole.replace("['*.example.com']", "[]"),
            whole.replace("defaultCacheDuration: 1m", "defaultCacheDuration: -1m"),
            whole.replace("k8s.io/v1\n", "k8s.io/v9\n"),
            whole.replace("  env:", "  tokenAttributes: {requireServiceAccount: true}\n  env:"),
        ];
        for bad in wrong {
            std::fs::write(&file, &bad).expect("write");
            assert!(CredentialProviders::read(&file, dir.path()).is_err(), "{bad}");
        }
    }

    #[tokio::test]
    async fn a_program_learns_of_the_service_account_and_answers_for_it_alone() {
        let dir = tempfile::tempdir().expect("temp dir");
        let seen = dir.path().join("seen");
        let answer = "{\"kind\": \"CredentialProviderResponse\", \"cacheKeyType\": \"Registry\", \
                      \"auth\": {\"r.example.com\": {\"username\": \"a\", \"password\": \"PASSWORD\"}}}";
        let answering = |password: &str| {
            let script =
                format!("cat >> '{}'\necho '{}'\n", seen.display(), answer.replace("PASSWORD", password));
            crate::testing::write_program(&dir.path().join("keys"), &script);
        };
        let file = dir.path().join("config.yaml");
        let configured = |attributes: &str| {
            let text = format!(
                "providers: [{{name: keys, matchImages: [r.example.com], defaultCacheDuration: 1m, \
                 apiVersion: credentialprovider.kubelet.k8s.io/v1, tokenAttributes: {{{attributes}}}}}]"
            );
            std::fs::write(&file, text).expect("write");
            CredentialProviders::read(&file, dir.path())
        };
        let cluster = crate::cluster::fake::Objects::default();
        let account = |name: &str, annotations: Value| json!({"metadata": {"namespace": "n", "name": name, "uid": name, "annotations": annotations}});
        cluster.put("serviceaccounts", account("marked", json!({"role": "reader", "other": "x"})));
        cluster.put("serviceaccounts", account("plain", json!({})));
        let image: Reference = "r.example.com/x".parse().expect("a reference");
        let logins = async |providers: &CredentialProviders, account: &str| {
            let pod = json!({"metadata": {"namespace": "n", "name": "p", "uid": "u"},
                "spec": {"containers": [], "serviceAccountName": account}});
            let pod: Pod = serde_json::from_value(pod).expect("a pod");
            let found = providers.credentials_of(&pod, &image, &cluster).await;
            // The last is none at all.
            found.matching("r.example.com", &image).len() - 1
        };
        let questions = || std::fs::read_to_string(&seen).unwrap_or_default().matches("Request").count();

        answering("secret");
        let marked = "serviceAccountTokenAudience: r, requireServiceAccount: true, cacheType: ServiceAccount, \
                      requiredServiceAccountAnnotationKeys: [role]";
        let providers = configured(marked).expect("reads");
        assert_eq!(
            providers.credentials(&image).await.matching("r.example.com", &image).len(),
            1,
            "for nobody"
        );
        for (account, expected, asked) in
            [("plain", 0, 0), ("missing", 0, 0), ("", 0, 0), ("marked", 1, 1), ("marked", 1, 1)]
        {
            assert_eq!((logins(&providers, account).await, questions()), (expected, asked), "{account}");
        }
        let question: Value =
            serde_json::from_str(&std::fs::read_to_string(&seen).expect("read")).expect("json");
        assert_eq!(question["serviceAccountToken"], "a token");
        assert_eq!(question["serviceAccountAnnotations"], json!({"role": "reader"}));

        answering("a token");
        assert_eq!(logins(&configured(marked).expect("reads"), "marked").await, 0, "a token is no password");
        let of_token = marked.replace("cacheType: ServiceAccount", "cacheType: Token");
        assert_eq!(logins(&configured(&of_token).expect("reads"), "marked").await, 1, "unless it is to be");
        let for_all = "serviceAccountTokenAudience: r, requireServiceAccount: false, cacheType: Token";
        assert_eq!(logins(&configured(for_all).expect("reads"), "").await, 1, "a static pod");
        for bad in [
            "requireServiceAccount: true, cacheType: Token",
            "serviceAccountTokenAudience: r, cacheType: Token",
            "serviceAccountTokenAudience: r, requireServiceAccount: true",
            "serviceAccountTokenAudience: r, requireServiceAccount: false, cacheType: Token, \
             requiredServiceAccountAnnotationKeys: [a]",
            "serviceAccountTokenAudience: r, requireServiceAccount: true, cacheType: Token, \
             requiredServiceAccountAnnotationKeys: [a], optionalServiceAccountAnnotationKeys: [a]",
        ] {
            assert!(configured(bad).is_err(), "{bad}");
        }
    }

    #[tokio::test]
    async fn passwords_of_the_node_in_files() {
        let (root, home) = (tempfile::tempdir().expect("temp dir"), tempfile::tempdir().expect("temp dir"));
        let providers = CredentialProviders::default().with_files(root.path(), home.path());
        let image: Reference = "r.example.com/x".parse().expect("a reference");
        let who = async || {
            let found = providers.credentials(&image).await.matching(image.registry(), &image);
            match &found[0] {
                oci_client::secrets::RegistryAuth::Basic(name, _) => name.clone(),
                _ => "nobody".to_owned(),
            }
        };
        let auths = |name: &str| json!({"r.example.com": {"username": name, "password": "x"}});
        assert_eq!(who().await, "nobody");
        std::fs::write(home.path().join(".dockercfg"), auths("old").to_string()).expect("write");
        assert_eq!(who().await, "old");
        std::fs::create_dir(home.path().join(".docker")).expect("mkdir");
        let new = json!({"auths": auths("new")}).to_string();
        std::fs::write(home.path().join(".docker/config.json"), new).expect("write");
        assert_eq!(who().await, "new");
        std::fs::write(root.path().join("config.json"), json!({"auths": auths("own")}).to_string())
            .expect("write");
        assert_eq!(who().await, "own");
    }
}

//! The `oidc` auth provider: uses the kubeconfig's ID token, and refreshes it when it expires.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use client::{ClientFiles, Material, Trust};
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use super::kubeconfig_file as file;
use crate::error::Error;

/// Allows for clock skew and for the request's duration.
const EXPIRY_MARGIN_SECONDS: i64 = 10;

pub(super) struct OidcProvider {
    pub(super) kubeconfigs: Vec<PathBuf>,
    pub(super) user: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Settings {
    idp_issuer_url: String,
    idp_certificate_authority: String,
    idp_certificate_authority_data: String,
    client_id: String,
    client_secret: String,
    id_token: String,
    refresh_token: String,
}

#[derive(Deserialize)]
struct ProviderMetadata {
    token_endpoint: String,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    refresh_token: Option<String>,
}

impl OidcProvider {
    /// A valid ID token and its expiry. The file is read every time, since another kubectl may have
    /// spent the refresh token.
    pub(super) async fn id_token(&self) -> Result<(String, Option<Timestamp>), Error> {
        let path = file::path_of(&self.kubeconfigs, "users", &self.user)?;
        let settings: Settings = serde_json::from_value(self.config(&mut file::read(&path)?)?.take())?;
        if let Some(expires) = expiry(&settings.id_token).filter(|expires| crate::clock::now() < *expires) {
            return Ok((settings.id_token, Some(expires)));
        }
        if settings.refresh_token.is_empty() {
            return Err(Error::Connection(
                "No valid id-token, and cannot refresh without refresh-token".into(),
            ));
        }
        let tokens = settings
            .refresh()
            .await
            .map_err(|error| Error::Connection(format!("failed to refresh token: {error:#}")))?;
        file::update(&path, |kubeconfig| {
            let config = self.config(kubeconfig)?;
            config["id-token"] = tokens.id_token.as_str().into();
            config["refresh-token"] = tokens.refresh_token.unwrap_or(settings.refresh_token).into();
            Ok(())
        })?;
        let expires = expiry(&tokens.id_token);
        Ok((tokens.id_token, expires))
    }

    fn config<'a>(&self, kubeconfig: &'a mut Value) -> Result<&'a mut Value, Error> {
        let user =
            kubeconfig["users"].as_array_mut().into_iter().flatten().find(|user| user["name"] == *self.user);
        let config = user
            .and_then(|user| user.pointer_mut("/user/auth-provider/config"))
            .filter(|config| config.is_object());
        config.ok_or_else(|| Error::message(format!("user {:?} has no auth-provider config", self.user)))
    }
}

impl Settings {
    async fn refresh(&self) -> anyhow::Result<Tokens> {
        let authority =
            match (self.idp_certificate_authority_data.as_str(), self.idp_certificate_authority.as_str()) {
                ("", "") => None,
                ("", path) => Some(Material::File(path.into())),
                (data, _) => Some(Material::Bytes(BASE64_STANDARD.decode(data)?)),
            };
        let tls = client::client_tls(
            &ClientFiles { trust: Trust::of(authority), identity: None, server_name: None },
            &[],
        )?;
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .timeout(Duration::from_secs(30))
            .build()?;
        let discovery =
            format!("{}/.well-known/openid-configuration", self.idp_issuer_url.trim_end_matches('/'));
        let metadata: ProviderMetadata =
            serde_json::from_slice(&http.get(discovery).send().await?.error_for_status()?.bytes().await?)?;
        let fields = [
            ("grant_type", "refresh_token"),
            ("refresh_token", &self.refresh_token),
            ("client_id", &self.client_id),
            ("client_secret", &self.client_secret),
        ];
        let post = |fields: &[(&str, &str)]| {
            let fields = fields.iter().filter(|(_, value)| !value.is_empty());
            let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
            http.post(&metadata.token_endpoint)
                .header("content-type", "application/x-www-form-urlencoded")
                .body(form)
        };
        // Providers take the client's credentials either in a header or in the form.
        let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
        let mut response = post(&fields[..2])
            .basic_auth(encode(&self.client_id), Some(encode(&self.client_secret)))
            .send()
            .await?;
        if response.status().is_client_error() {
            response = post(&fields).send().await?;
        }
        Ok(serde_json::from_slice(&response.error_for_status()?.bytes().await?)?)
    }
}

fn expiry(token: &str) -> Option<Timestamp> {
    let claims: Value =
        serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()?;
    Timestamp::from_second(claims["exp"].as_i64()?.saturating_sub(EXPIRY_MARGIN_SECONDS)).ok()
}

//! Connection settings for one cluster and user, like client-go's `rest.Config`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use http::Uri;
use http::uri::InvalidUri;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use tonic::transport::Channel;

use crate::material::Material;
use crate::proxy::Route;
use crate::transport::{ClientFiles, Connection, Dialer, Selection, channel};
use crate::trust::Trust;

/// The server, TLS settings and credentials of a kubeconfig context.
#[derive(Clone)]
pub struct Session {
    /// `https://host:port`.
    pub server: String,
    /// A file with all servers of the cluster, which are tried beside this one: see [`crate::failover`].
    pub servers_file: Option<PathBuf>,
    /// The proxy, if any.
    pub route: Route,
    /// The trusted CAs.
    pub trust: Trust,
    /// The name in the server's certificate, where it is not the URL's host.
    pub server_name: Option<String>,
    /// Certificate and key of the client.
    pub identity: Option<(Material, Material)>,
    /// Bearer token.
    pub token: Option<Material>,
    /// The identity to impersonate.
    pub impersonation: Impersonation,
    /// The namespace to work in.
    pub namespace: String,
}

impl Session {
    /// The TLS settings.
    #[must_use]
    pub fn files(&self) -> ClientFiles {
        ClientFiles {
            trust: self.trust.clone(),
            identity: self.identity.clone(),
            server_name: self.server_name.clone(),
        }
    }

    /// A channel to the server, or to another of its cluster, connected when it is wanted.
    ///
    /// # Errors
    /// The server's address is not a valid URI.
    pub fn channel(&self) -> Result<Channel, InvalidUri> {
        let file = self.servers_file.clone();
        let others = move || file.as_deref().map(crate::server_list::read).unwrap_or_default();
        Ok(channel(self.server.parse()?, others, self.files(), self.route.clone(), self.selection()))
    }

    /// Opens a connection to `server`, with failover, for a caller that speaks HTTP itself.
    /// `protocols` are offered through ALPN. The caller must not send credentials to `http://`.
    ///
    /// # Errors
    /// No server accepts the connection, or the TLS handshake fails.
    pub async fn connect(
        &self,
        server: &Uri,
        protocols: &'static [&'static [u8]],
    ) -> std::io::Result<Connection> {
        let others = self.servers_file.as_deref().map(crate::server_list::read).unwrap_or_default();
        Ok(self.connect_among(server, others, protocols).await?.0)
    }

    /// Like [`Self::connect`], with `others` in place of the session's file. Also returns the chosen server.
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub async fn connect_among(
        &self,
        server: &Uri,
        others: Vec<Uri>,
        protocols: &'static [&'static [u8]],
    ) -> std::io::Result<(Connection, Uri)> {
        let dialer = Dialer { files: self.files(), route: self.route.clone(), protocols };
        dialer.connect_any(server, others, self.selection()).await
    }

    /// The file with the [ID of this node's cluster](crate::cluster_id).
    pub(crate) fn cluster_file(&self) -> Option<PathBuf> {
        self.servers_file.as_deref().map(crate::cluster_id::beside)
    }

    fn selection(&self) -> Selection {
        Selection::Ready { cluster_file: self.cluster_file() }
    }
}

/// User impersonation settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Impersonation {
    /// The user's name.
    #[serde(rename = "as", skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The user's uid.
    #[serde(rename = "as-uid", skip_serializing_if = "String::is_empty")]
    pub uid: String,
    /// The user's groups.
    #[serde(rename = "as-groups", skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// The user's extra attributes.
    #[serde(rename = "as-user-extra", skip_serializing_if = "BTreeMap::is_empty")]
    pub extra: BTreeMap<String, Vec<String>>,
}

impl Impersonation {
    /// The `Impersonate-*` request headers.
    #[must_use]
    pub fn headers(&self) -> Vec<(String, String)> {
        let mut headers = vec![
            ("impersonate-user".to_owned(), self.user.clone()),
            ("impersonate-uid".to_owned(), self.uid.clone()),
        ];
        headers.retain(|(_, value)| !value.is_empty());
        headers.extend(self.groups.iter().map(|group| ("impersonate-group".to_owned(), group.clone())));
        for (key, values) in &self.extra {
            let name = format!(
                "impersonate-extra-{}",
                utf8_percent_encode(&key.to_ascii_lowercase(), NOT_IN_HEADER_NAME)
            );
            headers.extend(values.iter().map(|value| (name.clone(), value.clone())));
        }
        headers
    }
}

const NOT_IN_HEADER_NAME: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

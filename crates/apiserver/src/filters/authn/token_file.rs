//! Static token authentication: `--token-auth-file`, read at startup.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use sha2::{Digest as _, Sha256};

use super::User;

/// Users by the hash of their token, so that a lookup's timing says nothing about a token.
pub(crate) struct TokenFile(HashMap<[u8; 32], Arc<User>>);

impl TokenFile {
    pub(crate) fn load(path: &Path) -> anyhow::Result<Self> {
        let read = || Self::parse(&api::yaml::read_text(path)?);
        read().with_context(|| format!("cannot read --token-auth-file {}", path.display()))
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let mut users = HashMap::new();
        let mut reader = csv::ReaderBuilder::new()
            .has_headers(false)
            .flexible(true)
            .trim(csv::Trim::All)
            .from_reader(text.as_bytes());
        for (index, row) in reader.records().enumerate() {
            match row?.iter().collect::<Vec<_>>().as_slice() {
                ["", ..] => {}
                [token, name, uid, rest @ ..] if !name.is_empty() => {
                    let groups = rest
                        .iter()
                        .take(1)
                        .flat_map(|list| list.split(','))
                        .filter(|group| !group.is_empty());
                    let user = User {
                        name: (*name).into(),
                        uid: (*uid).into(),
                        groups: groups.map(Into::into).collect(),
                        ..User::default()
                    };
                    users.insert(Sha256::digest(token).into(), Arc::new(user));
                }
                _ => bail!("row {}: expected token,user,uid and optionally \"group,group\"", index + 1),
            }
        }
        Ok(Self(users))
    }

    pub(super) fn authenticate(&self, token: &str) -> Option<Arc<User>> {
        self.0.get(&<[u8; 32]>::from(Sha256::digest(token))).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_become_users() {
        let file = TokenFile::parse("t1,dev,1,\"a,b\"\r\n\r\n,nobody,2\n").unwrap();
        assert_eq!(file.authenticate("t1").unwrap().groups, ["a", "b"]);
        assert!(file.authenticate("").is_none() && file.authenticate("t").is_none());
        assert!(TokenFile::parse("secret;dev;1").is_err_and(|error| !error.to_string().contains("secret")));
    }
}

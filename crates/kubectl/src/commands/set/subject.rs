//! `set subject`: whom a role binding binds.

use clap::Args;
use serde_json::{Value, json};

use super::Targets;
use crate::changes;
use crate::error::Error;
use crate::kube::Kube;

#[derive(Args)]
pub(super) struct Subject {
    /// TYPE NAME, or TYPE/NAME: role bindings
    words: Vec<String>,
    /// User to bind
    #[arg(long, value_name = "NAME")]
    user: Vec<String>,
    /// Group to bind
    #[arg(long, value_name = "NAME")]
    group: Vec<String>,
    /// ServiceAccount to bind
    #[arg(long, value_name = "NAMESPACE:NAME")]
    serviceaccount: Vec<String>,
    #[command(flatten)]
    targets: Targets,
}

impl Subject {
    pub(super) async fn run(&self, kube: &Kube) -> Result<(), Error> {
        let new = self.subjects()?;
        if new.is_empty() {
            return Err(Error::message(
                "you must specify at least one value of user, group or serviceaccount",
            ));
        }
        let infos = self.targets.infos(kube, &self.words).await?;
        changes::change_each(kube, &infos, &self.targets.how(), |object, info| {
            if !["RoleBinding", "ClusterRoleBinding"].contains(&info.resource.kind.as_str()) {
                return Err(Error::message(
                    "setting subjects is only supported for RoleBinding/ClusterRoleBinding",
                ));
            }
            Ok(add(object, &new).then(|| "subjects updated".to_owned()))
        })
        .await
    }

    fn subjects(&self) -> Result<Vec<Value>, Error> {
        let named = |kind: &'static str| move |name: &String| json!({"apiGroup": "rbac.authorization.k8s.io", "kind": kind, "name": name});
        let mut all: Vec<Value> = self.user.iter().map(named("User")).collect();
        all.extend(self.group.iter().map(named("Group")));
        for account in &self.serviceaccount {
            match account.split(':').collect::<Vec<_>>().as_slice() {
                [namespace, name] if !namespace.is_empty() && !name.is_empty() => {
                    all.push(json!({"kind": "ServiceAccount", "name": name, "namespace": namespace}));
                }
                _ => return Err(Error::message("serviceaccount must be <namespace>:<name>")),
            }
        }
        Ok(all)
    }
}

/// Adds the subjects that a binding does not have; whether there were any.
fn add(binding: &mut Value, new: &[Value]) -> bool {
    let mut subjects = binding["subjects"].as_array().cloned().unwrap_or_default();
    let before = subjects.len();
    for subject in new {
        if !subjects.contains(subject) {
            subjects.push(subject.clone());
        }
    }
    let is_new = subjects.len() > before;
    if is_new {
        binding["subjects"] = subjects.into();
    }
    is_new
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_are_added_once() {
        let user = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "a"});
        let mut binding = json!({"kind": "RoleBinding"});
        assert!(add(&mut binding, std::slice::from_ref(&user)));
        assert!(!add(&mut binding, std::slice::from_ref(&user)));
        assert_eq!(binding["subjects"], json!([user]));
    }
}

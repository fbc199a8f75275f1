//! Safeguards for `replace --force` and `apply --force`, which delete an object before they
//! create its replacement.

use crate::connection::transport::WriteOptions;
use api::{Object, Reason};

use crate::changes::{DryRun, WriteFlags};
use crate::error::Error;
use crate::kube::Kube;
use crate::resource_info::Info;

/// Checks with a server-side dry run that the replacement could be created.
pub(crate) async fn validate(kube: &Kube, how: &WriteFlags, info: &Info, new: &Object) -> Result<(), Error> {
    let options = how.validate.options(DryRun::Server)?;
    let Err(error) = kube.create(info.resource.target(&info.namespace, ""), new, &options).await else {
        return Ok(());
    };
    let Error::Server { status, .. } = &error else { return Err(error) };
    // The old object still holds its name, cluster IP, node ports and quota, and a webhook may
    // count it as a duplicate. A dependency may come earlier in the same file.
    let may_pass_later = ["already allocated", "exceeded quota", "admission webhook", "not found"]
        .iter()
        .any(|cause| status.message.contains(cause));
    let is_rejected = matches!(status.reason, Reason::Invalid | Reason::BadRequest | Reason::Forbidden);
    if is_rejected && !may_pass_later { Err(error) } else { Ok(()) }
}

/// Creates the replacement of a deleted object. If that fails, creates the old object again.
pub(crate) async fn create_or_restore(
    kube: &Kube,
    how: &WriteFlags,
    info: &Info,
    new: &Object,
    old: Option<&Object>,
) -> Result<Object, Error> {
    let target = info.resource.target(&info.namespace, "");
    let created = kube.create(target.clone(), new, &how.options()?).await;
    let (Err(error), Some(old)) = (&created, old) else { return created };
    let mut old = old.clone();
    for field in ["uid", "creationTimestamp", "generation", "managedFields"] {
        old.remove_at(&["metadata", field]);
    }
    match kube.create(target, &old, &WriteOptions::default()).await {
        Ok(_) => created,
        Err(worse) => Err(Error::message(format!(
            "An error occurred force-replacing the existing object with the newly provided \
             one:\n\n{error}.\n\nAdditionally, an error occurred attempting to restore the original \
             object:\n\n{worse}"
        ))),
    }
}

//! Images that cannot be pulled.

use api::types::core::v1::{Node, Pod, Secret};
use component_rules::typed::{at, items, text};
use serde_json::json;

use super::missing::if_missing;
use super::parse::mentions;
use super::template::PodContainer;
use crate::command::kubectl;
use crate::finding::Finding;
use crate::object_ref::{Kind as _, ObjectRef};
use crate::reason::Reason;
use crate::report::abridged;
use crate::snapshot::Snapshot;

const DENIED: &[&str] =
    &["access denied", "unauthorized", "authentication required", "forbidden", "no basic auth"];
/// Phrases of pull errors, with the cause and the remedy. The first match wins.
const CAUSES: &[(&[&str], &str, &str)] = &[
    (
        &["no match for platform"],
        "it is not built for the Node's platform",
        "use an image for the Node's architecture",
    ),
    (
        &["toomanyrequests", "too many requests", "rate limit"],
        "the registry's rate limit is reached",
        "add imagePullSecrets, or configure a registry mirror",
    ),
    (&["no space left"], "the Node's disk is full", "free space in containerd's root directory"),
    (
        &["x509", "certificate", "unknownissuer"],
        "the registry's certificate is not trusted",
        "install the registry's CA on the Nodes, and check the certificate's names",
    ),
    (
        &["http response to https", "invalidcontenttype"],
        "the registry does not use TLS",
        "configure the registry with an http:// URL on the Nodes",
    ),
    (
        DENIED,
        "the registry denies access",
        "correct the repository name, or add credentials to imagePullSecrets",
    ),
    (
        &["no such host", "dns error", "lookup"],
        "the Node cannot resolve the registry's name",
        "correct the image name, or the Node's DNS configuration",
    ),
    (
        &["refused", "timeout", "timed out", "unreachable", "no route"],
        "the Node cannot connect to the registry",
        "correct the image name, or check the registry, proxy and firewall",
    ),
    (
        &["not found", "manifest unknown"],
        "the registry has no such repository or tag",
        "correct the image name, or push the image",
    ),
];

pub(super) fn explain(
    snapshot: &Snapshot,
    container: &PodContainer<'_>,
    reason: &str,
    message: &str,
) -> Finding {
    let PodContainer { pod, spec, template, .. } = *container;
    let image = text(at!(spec.image));
    let message =
        container.warning(snapshot, "Failed", &format!("Failed to pull image {image:?}")).unwrap_or(message);
    // An image may be called `certificate-manager`.
    let error = message.replace(
        image
            .rsplit('/')
            .next()
            .and_then(|name| name.split(':').next())
            .filter(|name| name.len() > 4)
            .unwrap_or(image),
        "",
    );
    let (cause, advice) = match (reason, CAUSES.iter().find(|(phrases, ..)| mentions(&error, phrases))) {
        ("InvalidImageName", _) => {
            ("the name is invalid", "use the form REGISTRY/REPOSITORY:TAG, with a lowercase repository")
        }
        ("ErrImageNeverPull", _) => (
            "it is not on the Node, and imagePullPolicy is Never",
            "import the image on the Node, or change the image or its pull policy",
        ),
        (_, Some((_, cause, advice))) => (*cause, *advice),
        (_, None) => (
            "the error is not recognised",
            "check the image name, imagePullSecrets, and the Node's access to the registry",
        ),
    };
    let mut finding = Finding::failing(
        Reason::reported(reason),
        format!("is in {reason}: cannot pull {image} for {container}: {cause}"),
    )
    .details([message])
    .remedy(advice);
    let pull_if_absent = || container.patch(json!({"imagePullPolicy": "IfNotPresent"}));
    if text(at!(spec.image_pull_policy)) == "Always" && is_on_node(snapshot, pod, image) {
        finding = finding
            .remedy("the Node has this image, but imagePullPolicy is Always; use the local copy")
            .choice(pull_if_absent());
    } else if mentions(&error, DENIED) {
        finding = credentials(snapshot, container, finding);
    }
    let set_image = match &*template.object.kind {
        "Pod" | "Deployment" | "DaemonSet" | "StatefulSet" | "CronJob" => Some(template.replacing_stale(
            kubectl!(pod.namespace(), "set image", template.object, format!("{}=<image>", spec.name)),
        )),
        _ => container.patch(json!({"image": "<image>"})),
    };
    let secrets = items(at!(pod.spec.image_pull_secrets)).map(|secret| &secret.name);
    let absent = secrets.filter(|name| if_missing::<Secret>(snapshot, pod.namespace(), name).is_some());
    let finding = finding.details(absent.map(|name| format!("the image pull Secret {name} does not exist")));
    let finding = finding.details(other_tags(snapshot, pod, image));
    template.blame(
        finding.choice(set_image).choice(pull_if_absent().filter(|_| reason == "ErrImageNeverPull")),
        &["image"],
    )
}

/// A registry that cannot be asked does not reveal a wrong tag.
fn other_tags(snapshot: &Snapshot, pod: &Pod, image: &str) -> Option<String> {
    let (repository, own) = image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'))?;
    let node = snapshot.get::<Node>("", text(at!(pod.spec.node_name))).ok()??;
    let names = items(at!(node.status.images)).flat_map(|known| items(at!(known.names)));
    let tags: Vec<&str> = names.filter_map(|name| name.strip_prefix(repository)?.strip_prefix(':')).collect();
    (!tags.is_empty() && !tags.contains(&own))
        .then(|| format!("check the tag {own}: the Node has this image with the tags {}", abridged(&tags)))
}

fn is_on_node(snapshot: &Snapshot, pod: &Pod, image: &str) -> bool {
    let node = snapshot.get::<Node>("", text(at!(pod.spec.node_name))).ok().flatten();
    let mut names = items(at!(node.status.images)).flat_map(|known| items(at!(known.names)));
    let short = |name: &str| {
        name.trim_start_matches("docker.io/")
            .trim_start_matches("library/")
            .trim_end_matches(":latest")
            .to_owned()
    };
    names.any(|name| short(name) == short(image))
}

fn credentials(snapshot: &Snapshot, container: &PodContainer<'_>, finding: Finding) -> Finding {
    let PodContainer { pod, spec, template, .. } = *container;
    let host =
        text(at!(spec.image)).split_once('/').map(|(host, _)| host).filter(|host| host.contains(['.', ':']));
    let create = |name: &str| {
        kubectl!(
            pod.namespace(),
            "create secret docker-registry",
            name,
            "--docker-server" = host.unwrap_or("docker.io"),
            "--docker-username=<user>",
            "--docker-password=<password>"
        )
    };
    let missing = items(at!(pod.spec.image_pull_secrets)).filter_map(|secret| {
        let finding = if_missing::<Secret>(snapshot, pod.namespace(), &secret.name)?;
        Some(
            finding
                .choice(create(&secret.name))
                .about(ObjectRef::new::<Secret>(pod.namespace(), &secret.name)),
        )
    });
    let name = format!("{}-registry", template.object.name);
    let reference = template.patch(&json!({"imagePullSecrets": [{"name": name}]}));
    finding.because(missing).choice(reference.map(|patch| create(&name).then(patch)))
}

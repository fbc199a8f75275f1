//! Volumes of pods and persistent volumes, by a table of their sources.

use super::text::{Text, bracketed};
use crate::typed::{
    List, at, decode, entries, is_empty, is_true, items, joined, number, quantity_or, text, text_or,
};

use std::fmt::Display;

use api::types::core::v1::{
    CSIVolumeSource, DownwardAPIVolumeSource, PersistentVolumeClaim, PersistentVolumeSpec,
    ProjectedVolumeSource, Volume,
};

/// The volumes of a pod, or of a pod's template.
pub(super) fn of_pod(out: &mut Text, volumes: List<'_, Volume>, space: &str) {
    if is_empty(volumes) {
        return out.line(0, format_args!("{space}Volumes:\t<none>"));
    }
    out.line(0, format_args!("{space}Volumes:"));
    let indent = if space.is_empty() { "" } else { " " };
    for volume in items(volumes) {
        out.line(1, format_args!("{indent}{}:", text(at!(volume.name))));
        source(out, volume);
    }
}

fn rows(out: &mut Text, kind: &str, rows: &[(&str, &dyn Display)]) {
    out.field_at(2, "Type", kind);
    rows.iter().for_each(|(title, value)| out.field_at(2, title, value));
}

pub(super) fn persistent_source(out: &mut Text, spec: &PersistentVolumeSpec) {
    if let Some(local) = &spec.local {
        return rows(
            out,
            "LocalVolume (a persistent volume backed by local storage on a node)",
            &[("Path", &local.path)],
        );
    }
    // The other sources have the fields of their inline counterparts.
    let volume: Volume = decode(&serde_json::json!({"csi": spec.csi, "fc": spec.fc, "hostPath": spec.host_path, "iscsi": spec.iscsi, "nfs": spec.nfs})).unwrap_or_default();
    storage(out, &volume, at!(spec.csi.volume_handle));
}

fn source(out: &mut Text, volume: &Volume) {
    if let Some(source) = &volume.empty_dir {
        let limit = quantity_or(at!(source.size_limit).filter(|limit| limit.0 != "0"), "<unset>");
        rows(
            out,
            "EmptyDir (a temporary directory that shares a pod's lifetime)",
            &[("Medium", &text(at!(source.medium))), ("SizeLimit", &limit)],
        );
    } else if let Some(source) = &volume.secret {
        rows(
            out,
            "Secret (a volume populated by a Secret)",
            &[("SecretName", &text(at!(source.secret_name))), ("Optional", &is_true(at!(source.optional)))],
        );
    } else if let Some(source) = &volume.config_map {
        rows(
            out,
            "ConfigMap (a volume populated by a ConfigMap)",
            &[("Name", &text(at!(source.name))), ("Optional", &is_true(at!(source.optional)))],
        );
    } else if let Some(source) = &volume.persistent_volume_claim {
        rows(
            out,
            "PersistentVolumeClaim (a reference to a PersistentVolumeClaim in the same namespace)",
            &[("ClaimName", &source.claim_name), ("ReadOnly", &is_true(at!(source.read_only)))],
        );
    } else if let Some(source) = &volume.downward_api {
        rows(out, "DownwardAPI (a volume populated by information about the pod)", &[]);
        downward(out, source);
    } else if let Some(source) = &volume.projected {
        rows(out, "Projected (a volume that contains injected data from multiple sources)", &[]);
        projected(out, source);
    } else if let Some(template) = at!(volume.ephemeral.volume_claim_template) {
        rows(
            out,
            "EphemeralVolume (an inline specification for a volume that gets created and deleted with the pod)",
            &[],
        );
        let claim = PersistentVolumeClaim {
            metadata: template.metadata.clone().unwrap_or_default(),
            spec: Some(template.spec.clone()),
            status: None,
        };
        super::persistentvolumeclaim::summary(out, &claim);
    } else if let Some(source) = &volume.image {
        rows(
            out,
            "Image (a container image or OCI artifact)",
            &[("Reference", &text(at!(source.reference))), ("PullPolicy", &text(at!(source.pull_policy)))],
        );
    } else {
        storage(out, volume, None);
    }
}

/// The sources that a PersistentVolume can have too.
fn storage(out: &mut Text, volume: &Volume, handle: Option<&String>) {
    if let Some(source) = &volume.csi {
        csi(out, source, handle);
    } else if let Some(source) = &volume.host_path {
        rows(
            out,
            "HostPath (bare host directory volume)",
            &[("Path", &source.path), ("HostPathType", &source.type_.as_deref().unwrap_or("<none>"))],
        );
    } else if let Some(source) = &volume.nfs {
        rows(
            out,
            "NFS (an NFS mount that lasts the lifetime of a pod)",
            &[
                ("Server", &source.server),
                ("Path", &source.path),
                ("ReadOnly", &is_true(at!(source.read_only))),
            ],
        );
    } else if let Some(source) = &volume.iscsi {
        let secret = at!(source.secret_ref.name)
            .map_or("nil".to_owned(), |name| format!("&LocalObjectReference{{Name:{name},}}"));
        rows(
            out,
            "ISCSI (an ISCSI Disk resource that is attached to a kubelet's host machine and then exposed to the pod)",
            &[
                ("TargetPortal", &source.target_portal),
                ("IQN", &source.iqn),
                ("Lun", &source.lun),
                ("ISCSIInterface", &text(at!(source.iscsi_interface))),
                ("FSType", &text(at!(source.fs_type))),
                ("ReadOnly", &is_true(at!(source.read_only))),
                ("Portals", &bracketed(at!(source.portals))),
                ("DiscoveryCHAPAuth", &is_true(at!(source.chap_auth_discovery))),
                ("SessionCHAPAuth", &is_true(at!(source.chap_auth_session))),
                ("SecretRef", &secret),
                ("InitiatorName", &text_or(at!(source.initiator_name), "<none>")),
            ],
        );
    } else if let Some(source) = &volume.fc {
        let lun = source.lun.map_or("<none>".to_owned(), |lun| lun.to_string());
        rows(
            out,
            "FC (a Fibre Channel disk)",
            &[
                ("TargetWWNs", &joined(at!(source.target_wwns), ", ")),
                ("LUN", &lun),
                ("FSType", &text(at!(source.fs_type))),
                ("ReadOnly", &is_true(at!(source.read_only))),
            ],
        );
    } else {
        out.line(1, "<unknown>");
    }
}

fn projected(out: &mut Text, source: &ProjectedVolumeSource) {
    for one in items(at!(source.sources)) {
        if let Some(secret) = at!(one.secret) {
            out.field_at(2, "SecretName", text(at!(secret.name)));
            out.field_at(2, "Optional", is_true(at!(secret.optional)));
        } else if at!(one.downward_api).is_some() {
            out.field_at(2, "DownwardAPI", true);
        } else if let Some(map) = at!(one.config_map) {
            out.field_at(2, "ConfigMapName", text(at!(map.name)));
            out.field_at(2, "Optional", is_true(at!(map.optional)));
        } else if let Some(token) = at!(one.service_account_token) {
            out.field_at(2, "TokenExpirationSeconds", number(at!(token.expiration_seconds)));
        }
    }
}

fn downward(out: &mut Text, source: &DownwardAPIVolumeSource) {
    out.line(2, "Items:");
    for one in items(at!(source.items)) {
        if let Some(field) = at!(one.field_ref) {
            out.line(3, format_args!("{} -> {}", text(at!(field.field_path)), text(at!(one.path))));
        }
        if let Some(resource) = at!(one.resource_field_ref) {
            out.line(3, format_args!("{} -> {}", text(at!(resource.resource)), text(at!(one.path))));
        }
    }
}

fn csi(out: &mut Text, csi: &CSIVolumeSource, handle: Option<&String>) {
    out.field_at(2, "Type", "CSI (a Container Storage Interface (CSI) volume source)");
    out.field_at(2, "Driver", text(at!(csi.driver)));
    out.field_at(2, "FSType", text(at!(csi.fs_type)));
    if let Some(handle) = handle {
        out.field_at(2, "VolumeHandle", handle);
    }
    out.field_at(2, "ReadOnly", is_true(at!(csi.read_only)));
    let mut title = "VolumeAttributes:";
    for (key, value) in entries(at!(csi.volume_attributes)) {
        // Upstream indents the values too.
        out.line(2, format_args!("{title}\t    {key}={}", text_or(value, "")));
        title = "    ";
    }
    if entries(at!(csi.volume_attributes)).next().is_none() {
        out.line(2, format_args!("{title}\t<none>"));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::typed::fixture;

    #[test]
    fn volumes_are_shown() {
        let volumes = json!([
            {"name": "a", "emptyDir": {}},
            {"name": "b", "hostPath": {"path": "/x"}},
            {"name": "c", "projected": {"sources": [{"serviceAccountToken": {"expirationSeconds": 3607}},
                {"configMap": {"name": "ca"}}, {"downwardAPI": {}}]}},
            {"name": "d", "other": {}}]);
        let mut out = Text::default();
        of_pod(&mut out, Some(&fixture(&volumes)), "");
        let expected = "\
Volumes:
  a:
    Type:       EmptyDir (a temporary directory that shares a pod's lifetime)
    Medium:     
    SizeLimit:  <unset>
  b:
    Type:          HostPath (bare host directory volume)
    Path:          /x
    HostPathType:  <none>
  c:
    Type:                    Projected (a volume that contains injected data from multiple sources)
    TokenExpirationSeconds:  3607
    ConfigMapName:           ca
    Optional:                false
    DownwardAPI:             true
  d:
  <unknown>
";
        assert_eq!(out.laid_out(), expected);
    }
}

//! Who may write each of Corten's own keys and objects. `docs/security.md` shows this table, and a test of the
//! repository fails for a `corten.dev/` key that is missing in either.

/// The permission that a writer needs besides that to write the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Writer {
    /// Nothing: the key affects only what its writer controls anyway.
    Editor,
    /// A verb on a subresource of the same object.
    Subresource(&'static str, &'static str),
    /// A verb on a resource of the core group, in the whole cluster.
    ClusterWide(&'static str, &'static str),
    /// The verb `manage` on `reserved.corten.dev`, in the whole cluster.
    Administrator,
    /// The same; but a node, which RBAC limits to its own task, needs nothing.
    AdministratorOrNode,
}

use Writer::{Administrator, AdministratorOrNode, ClusterWide, Editor, Subresource};

/// The kubelet of that Node, or whoever may speak for it.
const KUBELET: Writer = Subresource("patch", "status");
/// On a running Pod, a hook is an exec. The creator of a Pod chooses its commands anyway.
pub(super) const EXEC: Writer = Subresource("create", "exec");
/// A cleanup Pod deletes or moves a volume's data.
const VOLUME_DELETER: Writer = ClusterWide("delete", "persistentvolumes");

/// Annotations, labels, conditions and finalizers: the resource that carries one, the key, and who may set it.
/// Whoever may write the object may remove a key.
pub(super) const KEYS: &[(&str, &str, Writer)] = &[
    ("pods", "backup.corten.dev/pre-hook", EXEC),
    ("pods", "backup.corten.dev/post-hook", EXEC),
    ("pods", "backup.corten.dev/hook-container", EXEC),
    ("pods", "backup.corten.dev/hook-timeout", EXEC),
    ("pods", "corten.dev/check-local-path", VOLUME_DELETER),
    ("pods", "corten.dev/delete-local-path", VOLUME_DELETER),
    ("pods", "corten.dev/trash-task", VOLUME_DELETER),
    ("pods", "corten.dev/volume", VOLUME_DELETER),
    ("pods", "corten.dev/empties-after", ClusterWide("patch", "persistentvolumes")),
    ("pods", "corten.dev/renew-tokens", Editor),
    ("pods", "corten.dev/surplus", Editor),
    ("nodes", "corten.dev/certificates-expire", KUBELET),
    ("nodes", "corten.dev/pod-ip-ranges", KUBELET),
    ("nodes", "corten.dev/pod-mtu", KUBELET),
    ("nodes", "corten.dev/rotation", KUBELET),
    ("nodes", "corten.dev/separate-identities", KUBELET),
    ("nodes", "corten.dev/trash-erased", KUBELET),
    ("nodes", "corten.dev/trash-short", KUBELET),
    ("nodes", "corten.dev/wireguard-public-key", KUBELET),
    ("nodes", "corten.dev/volume-task", Administrator),
    ("services", "corten.dev/on-control-planes", Administrator),
    ("services", "corten.dev/NodeLoadBalancer", Editor),
    ("persistentvolumeclaims", "backup.corten.dev/skip", Editor),
    ("persistentvolumeclaims", "corten.dev/DirectoryCreated", Editor),
    ("persistentvolumeclaims", "corten.dev/RestoreFailed", Editor),
    ("persistentvolumeclaims", "corten.dev/restore-from", Editor),
    // `VolumeRestore` replaces whatever a user writes.
    ("persistentvolumeclaims", "corten.dev/restore-grant", Editor),
    ("persistentvolumeclaims", "corten.dev/swapped-out", Editor),
    ("persistentvolumes", "corten.dev/original-reclaim-policy", Editor),
    ("persistentvolumes", "corten.dev/retained-by-undo", Editor),
    ("persistentvolumes", "corten.dev/scratch", Editor),
    ("persistentvolumes", "corten.dev/trash-when-released", Editor),
    // It counts only on a trash entry.
    ("configmaps", "corten.dev/claim-namespace", Editor),
    ("*", "corten.dev/addon", Editor),
    ("*", "corten.dev/intended", Editor),
];

/// Objects in `kube-system` on whose content privileged code acts.
pub(super) struct Reserved {
    pub(super) resource: &'static str,
    /// The name, as the manual and `resourceNames` have it. A `*` stands for any text.
    pub(super) name: &'static str,
    /// The label by which Corten lists such objects, whatever their names.
    pub(super) label: Option<&'static str>,
    pub(super) writer: Writer,
    pub(super) deleter: Writer,
}

const fn reserved(resource: &'static str, name: &'static str, label: Option<&'static str>) -> Reserved {
    Reserved { resource, name, label, writer: Administrator, deleter: Administrator }
}

/// An add-on's record. Its name ends in a hash, and other names that begin like it are free.
const ADDON_RECORD: &str = "addon-*";

pub(super) const OBJECTS: &[Reserved] = &[
    reserved("configmaps", "corten-backup", None),
    reserved("configmaps", "corten-move-*", Some("corten.dev/volume-move")),
    reserved("configmaps", "corten-restore", None),
    reserved("configmaps", "corten-undo-*", Some("corten.dev/claim-reservation")),
    reserved("configmaps", "kubeadm-config", None),
    reserved("configmaps", "kubeadm-migration", None),
    reserved("configmaps", "kubeadm-rotation", None),
    reserved("configmaps", "revoked-certificates", None),
    reserved("configmaps", ADDON_RECORD, Some("corten.dev/addon-record")),
    // An entry becomes a PersistentVolume again, and its deletion erases the data.
    Reserved {
        writer: ClusterWide("create", "persistentvolumes"),
        deleter: VOLUME_DELETER,
        ..reserved("configmaps", "trash-pvc-*", Some("corten.dev/trash"))
    },
    reserved("secrets", "corten-backup", None),
    Reserved {
        writer: AdministratorOrNode,
        ..reserved("secrets", "corten-volume-task-*", Some("corten.dev/volume-task"))
    },
];

impl Reserved {
    pub(super) fn has_name(&self, name: &str) -> bool {
        let is_hash = |text: &str| text.len() == 8 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        self.name.strip_suffix('*').map_or(name == self.name, |prefix| name.starts_with(prefix))
            && (self.name != ADDON_RECORD || name.rsplit('-').next().is_some_and(is_hash))
    }
}

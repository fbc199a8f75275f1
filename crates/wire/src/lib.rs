//! Messages and service traits generated from the contracts in `proto/`.
//!
//! This crate holds no logic. Start reading in `proto/corten/objects/v1/objects.proto`.

#![allow(
    missing_docs,
    unreachable_pub,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code; the contracts in proto/ hold the documentation"
)]

/// The object service: every verb on every resource.
pub mod objects {
    tonic::include_proto!("corten.objects.v1");
}

/// What a node serves about its pods.
pub mod node {
    tonic::include_proto!("corten.node.v1");

    /// The metadata key with which `PortForward` connects to an IP of the Pod instead of its loopback.
    pub const POD_IP_METADATA: &str = "corten-pod-ip";
}

/// What schedulers say of pods that have no node.
pub mod verdicts {
    tonic::include_proto!("corten.verdicts.v1");
}

/// Raft messages between members of the store.
pub mod raft {
    tonic::include_proto!("corten.raft.v1");
}

/// When revisions were.
pub mod history {
    tonic::include_proto!("corten.history.v1");
}

/// The part of etcd's v3 API that the store's outer face serves.
pub mod etcd {
    /// A key as etcd shows it.
    pub mod mvccpb {
        tonic::include_proto!("mvccpb");
    }

    /// The services and their messages.
    pub mod etcdserverpb {
        tonic::include_proto!("etcdserverpb");
    }
}

/// The contract with a key management service, and what is stored of its keys.
pub mod kms {
    tonic::include_proto!("v2");
}

/// [`cri_full`] with only the fields and calls of release 0.2.0.
pub mod cri {
    tonic::include_proto!("runtime.v1");
}

/// The read-only calls of the Container Runtime Interface.
pub mod cri_full {
    tonic::include_proto!("full/runtime.v1");
}

/// The node's side of the Container Storage Interface.
pub mod csi {
    tonic::include_proto!("csi.v1");
}

/// What plugins of the kubelet speak with it.
pub mod plugins {
    /// How a plugin says what it is.
    pub mod registration {
        tonic::include_proto!("pluginregistration");
    }

    /// Device plugins.
    pub mod devices {
        tonic::include_proto!("v1beta1");
    }

    /// Drivers of dynamic resources.
    pub mod claims {
        tonic::include_proto!("k8s.io.kubelet.pkg.apis.dra.v1");
    }

    /// How the devices of such drivers are.
    pub mod health {
        tonic::include_proto!("v1alpha1");
    }

    /// Who has which devices.
    pub mod assignments {
        tonic::include_proto!("v1");
    }
}

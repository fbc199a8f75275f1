//! Generates Rust from the contracts in `proto/`.

use std::path::{Path, PathBuf};

const CONTRACTS: &[&str] = &[
    "corten/objects/v1/objects.proto",
    "corten/node/v1/node.proto",
    "corten/raft/v1/raft.proto",
    "corten/history/v1/history.proto",
    "corten/verdicts/v1/verdicts.proto",
    "etcd/kv.proto",
    "etcd/rpc.proto",
    "kms/v2.proto",
    "csi/node.proto",
    "kubelet/registration.proto",
    "kubelet/deviceplugin.proto",
    "kubelet/dra.proto",
    "kubelet/dra_health.proto",
    "kubelet/podresources.proto",
];

const CRI: &str = "cri/runtime.proto";
/// Fields and calls that 0.2.0 did not have. Its structs and traits keep their shapes in `wire::cri`.
const NEWER_CRI_MEMBERS: &[(&str, &str)] = &[
    ("ContainerStatus", "resources"),
    ("ContainerStatus", "user"),
    ("Mount", "propagation"),
    ("Mount", "recursive_read_only"),
    ("PodSandboxStatus", "linux"),
    ("RuntimeService", "GetContainerEvents"),
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = Path::new("../../proto");
    println!("cargo:rerun-if-changed={}", root.display());
    let contracts: Vec<_> = CONTRACTS.iter().map(|contract| root.join(contract)).collect();
    generator().compile_protos(&contracts, &[root.to_path_buf()])?;

    let mut cri = tonic_prost_build::Config::new().load_fds(&[root.join(CRI)], &[root])?;
    let full = PathBuf::from(std::env::var("OUT_DIR")?).join("full");
    std::fs::create_dir_all(&full)?;
    // `compile_protos` adds this attribute itself.
    let generator = || generator().type_attribute(".", "#[allow(clippy::all)]");
    generator().out_dir(full).compile_fds(cri.clone())?;
    keep_released_members(&mut cri);
    generator().compile_fds(cri)?;
    Ok(())
}

fn generator() -> tonic_prost_build::Builder {
    tonic_prost_build::configure().bytes(".").build_transport(false)
}

fn keep_released_members(cri: &mut tonic_prost_build::FileDescriptorSet) {
    let is_released = |owner: &str, member: &str| !NEWER_CRI_MEMBERS.contains(&(owner, member));
    for file in &mut cri.file {
        for message in &mut file.message_type {
            let owner = message.name().to_owned();
            message.field.retain(|field| is_released(&owner, field.name()));
        }
        for service in &mut file.service {
            let owner = service.name().to_owned();
            service.method.retain(|method| is_released(&owner, method.name()));
        }
    }
}

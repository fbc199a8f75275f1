//! Generates Rust from the contracts in `proto/`.

use std::path::Path;

const CONTRACTS: &[&str] = &[
    "corten/objects/v1/objects.proto",
    "corten/node/v1/node.proto",
    "corten/raft/v1/raft.proto",
    "corten/history/v1/history.proto",
    "corten/verdicts/v1/verdicts.proto",
    "etcd/kv.proto",
    "etcd/rpc.proto",
    "kms/v2.proto",
    "cri/runtime.proto",
    "csi/node.proto",
    "kubelet/registration.proto",
    "kubelet/deviceplugin.proto",
    "kubelet/dra.proto",
    "kubelet/dra_health.proto",
    "kubelet/podresources.proto",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = Path::new("../../proto");
    println!("cargo:rerun-if-changed={}", root.display());
    let contracts: Vec<_> = CONTRACTS.iter().map(|contract| root.join(contract)).collect();
    tonic_prost_build::configure()
        .bytes(".")
        .build_transport(false)
        .compile_protos(&contracts, &[root.to_path_buf()])?;
    Ok(())
}

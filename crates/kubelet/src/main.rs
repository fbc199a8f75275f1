//! Entry point of the kubelet and of two internal commands: `hold-namespaces` creates user namespaces,
//! and `import-images SOCKET ARCHIVE` serves `kubeadm dev load`.

#[cfg(target_env = "gnu")]
mod heap;

use std::path::Path;

use container_runtime::containerd::Containerd;
use container_runtime::images::archive;
use container_runtime::images::store::ImageStore;
use container_runtime::runtime::namespaces;
use kubelet::flags::Flags;

fn main() -> anyhow::Result<()> {
    #[cfg(target_env = "gnu")]
    heap::use_one_arena();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        [namespaces::HOLD, rest @ ..] => return Ok(namespaces::hold(rest.first().unwrap_or(&""))?),
        ["import-images", socket, archive] => return import_images(socket.as_ref(), archive.as_ref()),
        _ => {}
    }
    let flags: Flags = daemon::config::parse()?;
    client::observe_requests(daemon::metrics::api_request);
    let common = flags.common.clone();
    #[cfg(target_env = "gnu")]
    heap::trim_periodically();
    daemon::shell::run(&common, |shell| kubelet::app::run(flags, shell))
}

#[expect(clippy::print_stdout, reason = "the names of the images are its output")]
#[tokio::main(flavor = "current_thread")]
async fn import_images(socket: &Path, path: &Path) -> anyhow::Result<()> {
    let store = ImageStore::new(Containerd::connect(socket, "k8s.io").await?);
    let images = archive::import_pinned(&store, path).await?;
    anyhow::ensure!(!images.is_empty(), "{} holds no tagged image", path.display());
    images.iter().for_each(|image| println!("{}", image.name));
    Ok(())
}

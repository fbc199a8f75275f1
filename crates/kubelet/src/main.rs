//! The kubelet; with the word `hold-namespaces`, a process that makes what one with
//! threads cannot; with `import-images SOCKET ARCHIVE`, the importer of `kubeadm dev load`.

use std::path::Path;

use kubelet::config::Flags;
use kubelet::images::{archive, store::Store};
use kubelet::runtime::containerd::Containerd;
use kubelet::runtime::namespaces;

/// The C library's heap, which keeps more than it needs.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "the C library has no other way to be told")]
mod heap {
    use std::time::Duration;

    use nix::libc;

    /// Has all threads share one heap. By default each gets its own, and what one thread frees is
    /// of no use to another: with 100 pods a fifth of the kubelet's memory.
    pub(super) fn share() {
        // SAFETY: no other thread runs yet, and a refusal changes nothing.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, 1) };
    }

    /// Gives back to the machine what is free, every ten seconds: what many pods needed while they
    /// started lies between what stays.
    pub(super) fn give_back() {
        let thread = std::thread::Builder::new().name("heap".to_owned()).stack_size(32 << 10);
        let started = thread.spawn(|| {
            loop {
                std::thread::sleep(Duration::from_secs(10));
                // SAFETY: it takes the heap's own locks.
                unsafe { libc::malloc_trim(0) };
            }
        });
        // Without it the kubelet is larger, and as good.
        drop(started);
    }
}

#[cfg(not(target_env = "gnu"))]
mod heap {
    pub(super) const fn share() {}
    pub(super) const fn give_back() {}
}

fn main() -> anyhow::Result<()> {
    heap::share();
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        [namespaces::HOLD, rest @ ..] => return Ok(namespaces::hold(rest.first().unwrap_or(&""))?),
        ["import-images", socket, archive] => return import_images(socket.as_ref(), archive.as_ref()),
        _ => {}
    }
    let flags: Flags = daemon::config::parse()?;
    let common = flags.common.clone();
    heap::give_back();
    daemon::shell::run(&common, |shell| kubelet::build::run(flags, shell))
}

#[expect(clippy::print_stdout, reason = "the names of the images are its output")]
#[tokio::main(flavor = "current_thread")]
async fn import_images(socket: &Path, path: &Path) -> anyhow::Result<()> {
    let store = Store::new(Containerd::connect(socket, "k8s.io").await?);
    let images = archive::import_pinned(&store, path).await?;
    anyhow::ensure!(!images.is_empty(), "{} holds no tagged image", path.display());
    images.iter().for_each(|image| println!("{}", image.name));
    Ok(())
}

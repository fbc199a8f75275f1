//! `kubelet-logger`: writes one container's log; see [`kubelet_logger`].

fn main() -> std::io::Result<()> {
    kubelet_logger::run(&std::env::args().next_back().unwrap_or_default())
}

//! Opens a secret URL in the desktop's browser.

use std::io::{self, Write as _};
use std::process::Stdio;
use std::time::Duration;

const STARTUP_TIME: Duration = Duration::from_secs(30);
const IS_MACOS: bool = cfg!(target_os = "macos");
const OPENER: &str = if IS_MACOS { "open" } else { "xdg-open" };

/// Does nothing without a desktop. Other users can read command lines, so the browser gets a private
/// file that redirects to the URL; the file exists until the future ends or is dropped.
pub(super) async fn open(url: &str) -> io::Result<()> {
    let is_set = |name| std::env::var_os(name).is_some();
    let has_desktop =
        if IS_MACOS { !is_set("SSH_CONNECTION") } else { is_set("DISPLAY") || is_set("WAYLAND_DISPLAY") };
    if !has_desktop {
        return Ok(());
    }
    // Browsers from snaps can read neither /tmp nor hidden directories.
    let directory = std::env::home_dir().unwrap_or_else(std::env::temp_dir);
    let mut page =
        tempfile::Builder::new().prefix("kubectl-console-").suffix(".html").tempfile_in(directory)?;
    write!(page, r#"<!doctype html><meta http-equiv="refresh" content="0;url={url}">"#)?;
    let mut command = tokio::process::Command::new(OPENER);
    // In its own process group, the browser survives Ctrl-C.
    command
        .arg(page.path())
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command.spawn().map_err(|error| io::Error::other(format!("{OPENER}: {error}")))?;
    tokio::time::sleep(STARTUP_TIME).await;
    Ok(())
}

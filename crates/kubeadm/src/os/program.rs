//! Runs the host's programs, such as `ip` and `nft`.

use std::process::Command;

use anyhow::{Context as _, ensure};

/// Returns a program's standard output; if it fails, an error with its standard error.
/// The program runs in the C locale, because callers parse its output.
pub(crate) fn run(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program)
        .args(arguments)
        .env("LC_ALL", "C")
        .output()
        .with_context(|| format!("cannot run {program}"))?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} {}: {}", arguments.join(" "), message.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_run_in_the_c_locale() {
        assert_eq!(run("printenv", &["LC_ALL"]).unwrap(), "C\n");
    }
}

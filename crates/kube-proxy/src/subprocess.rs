//! Runs nft, iptables, conntrack and wg.

use std::io;
use std::process::{Output, Stdio};

use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

/// Runs a program to its end and returns its output. A failure carries its error message.
pub(crate) async fn run(program: &str, arguments: &[&str], input: &str) -> io::Result<String> {
    let failed = |why: &str| io::Error::other(format!("{program} {}: {}", arguments.join(" "), why.trim()));
    let child = spawn(Command::new(program).args(arguments)).map_err(|error| failed(&error.to_string()))?;
    let output = communicate(child, input).await?;
    if !output.status.success() {
        return Err(failed(&String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Starts a program in the C locale, because callers match its error messages.
pub(crate) fn spawn(command: &mut Command) -> io::Result<Child> {
    command.env("LC_ALL", "C");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn()
}

/// Writes `input` to a child and collects its output.
pub(crate) async fn communicate(mut child: Child, input: &str) -> io::Result<Output> {
    let mut stdin = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let write = async move { stdin.write_all(input.as_bytes()).await };
    let (written, output) = tokio::join!(write, child.wait_with_output());
    // A failed child's own message says more than a broken pipe.
    output.and_then(|output| if output.status.success() { written.map(|()| output) } else { Ok(output) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn programs_run_in_the_c_locale() {
        assert_eq!(run("printenv", &["LC_ALL"], "").await.unwrap(), "C\n");
    }
}

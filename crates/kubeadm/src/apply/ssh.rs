//! Runs scripts as root on a host, through the system's `ssh` and `sudo`.
//!
//! The remote command is a constant. The script travels on standard input, so neither the login shell nor the
//! log of `sudo` sees it. Every word from the cluster file enters a script through [`quote`].

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context as _, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

/// Evaluates the first line of its input, which is base64, and leaves the rest to that script.
const REMOTE_COMMAND: &str = r#"sh -c 's=; [ "$(id -u)" = 0 ] || s="sudo -n"; exec $s sh -c "read -r line; eval \"\$(echo \$line | base64 -d)\""'"#;
/// The line after which the output is the script's, and no longer that of a login script.
const START: &str = "kubeadm-apply-start";
const OPTIONS: [&str; 5] = [
    "BatchMode=yes",
    "ConnectTimeout=15",
    "ServerAliveInterval=10",
    "ServerAliveCountMax=6",
    "RemoteCommand=none",
];
/// The exit code of `ssh` itself.
const NOT_CONNECTED: i32 = 255;

#[derive(Clone)]
pub(super) struct Remote {
    pub(super) destination: String,
    pub(super) config: Option<PathBuf>,
}

/// The standard input of a script.
#[derive(Clone, Copy)]
pub(super) enum Input<'a> {
    Bytes(&'a [u8]),
    File(&'a std::path::Path),
}

/// Refuses what `ssh` could take for an option, or pass to the shell of a `ProxyCommand`.
pub(super) fn check_destination(destination: &str) -> anyhow::Result<()> {
    let is_plain = destination.chars().all(|one| one.is_ascii_alphanumeric() || "._-@:/[]".contains(one));
    ensure!(
        is_plain
            && destination.starts_with(|first: char| first.is_ascii_alphanumeric())
            && !destination.contains("@-"),
        "{destination:?} is no destination for ssh; expected [USER@]HOST or ssh://[USER@]HOST:PORT"
    );
    Ok(())
}

/// One word for `sh`.
pub(super) fn quote(word: impl AsRef<str>) -> String {
    format!("'{}'", word.as_ref().replace('\'', r"'\''"))
}

pub(super) fn quote_all(words: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    Vec::from_iter(words.into_iter().map(quote)).join(" ")
}

/// Text from a host or a file, without the characters that a terminal would act on.
pub(crate) fn printable(text: &str) -> String {
    text.chars().filter(|one| !one.is_control() || matches!(one, '\n' | '\t')).collect()
}

impl Remote {
    /// Returns the script's output.
    pub(super) async fn run(&self, script: &str) -> anyhow::Result<String> {
        self.stream(script, Input::Bytes(&[]), &|_| {}).await
    }

    /// Like [`Self::run`], and passes each line to `progress` as it arrives.
    pub(super) async fn stream(
        &self,
        script: &str,
        input: Input<'_>,
        progress: &dyn Fn(&str),
    ) -> anyhow::Result<String> {
        let mut command = Command::new("ssh");
        command.args(self.config.iter().flat_map(|path| ["-F".as_ref(), path.as_os_str()]));
        command.args(OPTIONS.iter().flat_map(|option| ["-o", option]));
        command.args(["-T", "--", &self.destination, REMOTE_COMMAND]);
        self.communicate(command, script, input, progress).await
    }

    async fn communicate(
        &self,
        mut command: Command,
        script: &str,
        input: Input<'_>,
        progress: &dyn Fn(&str),
    ) -> anyhow::Result<String> {
        let mut file = match input {
            Input::File(path) => Some(
                tokio::fs::File::open(path)
                    .await
                    .with_context(|| format!("cannot read {}", path.display()))?,
            ),
            Input::Bytes(_) => None,
        };
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().context("cannot run ssh")?;
        let (Some(mut stdin), Some(stdout), Some(mut stderr)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            bail!("ssh has no pipes");
        };
        let prelude = format!("set -eu; export PATH=$PATH:/usr/sbin:/sbin LC_ALL=C; echo; echo {START}\n");
        let write = async move {
            stdin.write_all(format!("{}\n", BASE64_STANDARD.encode(prelude + script)).as_bytes()).await?;
            match (&mut file, input) {
                (Some(file), _) => tokio::io::copy(file, &mut stdin).await.map(drop),
                (None, Input::Bytes(bytes)) => stdin.write_all(bytes).await,
                (None, Input::File(_)) => Ok(()),
            }
        };
        let read = async {
            let (mut lines, mut output) = (BufReader::new(stdout).split(b'\n'), None::<String>);
            while let Some(line) = lines.next_segment().await? {
                let line = String::from_utf8_lossy(&line);
                if let Some(output) = &mut output {
                    progress(&line);
                    output.extend([line.as_ref(), "\n"]);
                } else if line == START {
                    output = Some(String::new());
                }
            }
            std::io::Result::Ok(output)
        };
        let mut complaint = Vec::new();
        let (written, output, _) = tokio::join!(write, read, stderr.read_to_end(&mut complaint));
        let (status, output) = (child.wait().await?, output?);
        let complaint = printable(String::from_utf8_lossy(&complaint).trim());
        match output {
            Some(output) if status.success() => written.map(|()| output).context("cannot send the input"),
            Some(_) if status.code().is_none_or(|code| code == NOT_CONNECTED) => {
                bail!(
                    "the connection to {} was lost; a kubeadm command there goes on. {complaint}",
                    self.destination
                )
            }
            Some(_) if complaint.is_empty() => bail!("a command ended with {status}"),
            Some(_) => bail!("{}", complaint.trim_start_matches("error: ")),
            None => bail!("cannot run commands as root through ssh {}: {complaint}", self.destination),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn text_reaches_a_script_as_text_and_its_input_whole() {
        let directory = tempfile::tempdir().unwrap();
        crate::os::files::write(&directory.path().join("sudo"), "#!/bin/sh\nshift\nexec \"$@\"\n", 0o755)
            .unwrap();
        let mut login = Command::new("sh");
        login.args(["-c", &format!("printf motd; {REMOTE_COMMAND}")]);
        login.env("PATH", format!("{}:/usr/bin:/bin", directory.path().display()));
        let words = ["a b", "$(echo x)", "`echo x`", "it's", "\"\\", "*", "; exit 3", "é\n#"];
        let script = format!("printf '%s|' {}; cat", quote_all(words));
        let remote = Remote { destination: "host".to_owned(), config: None };
        let output =
            remote.communicate(login, &script, Input::Bytes(b"line\ninput\n"), &|_| {}).await.unwrap();
        assert_eq!(output, format!("{}|line\ninput\n", words.join("|")));
    }

    #[test]
    fn a_destination_is_neither_an_option_nor_shell_syntax() {
        for valid in ["cp1", "ops@192.0.2.1", "ssh://ops@[fd00::1]:2222", "fd00::1"] {
            assert!(check_destination(valid).is_ok(), "{valid}");
        }
        for invalid in ["", "-oProxyCommand=x", "a@-x", "a b", "$(x)", "a;b"] {
            assert!(check_destination(invalid).is_err(), "{invalid}");
        }
    }
}

//! `completion`: prints a script that calls this program back with [`VARIABLE`] set.

use clap::Args;
use clap_complete::env::Shells;

use super::Verb;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers;

/// Names the shell that asks.
pub(crate) const VARIABLE: &str = "KUBECTL_COMPLETE";

#[derive(Args)]
pub(crate) struct Completion {
    /// bash, zsh, fish, powershell, or elvish
    shell: String,
}

impl Verb for Completion {
    async fn run(self, _kube: &Kube) -> Result<(), Error> {
        printers::write_bytes(&code(&self.shell)?)
    }
}

fn code(shell: &str) -> Result<Vec<u8>, Error> {
    let shells = Shells::builtins();
    let completer = shells.completer(shell);
    let completer = completer.ok_or_else(|| Error::message(format!("Unsupported shell type {shell:?}.")))?;
    let mut code = Vec::new();
    completer.write_registration(VARIABLE, "kubectl", "kubectl", "kubectl", &mut code)?;
    // Instructions for an alias such as `k` refer to upstream's function names.
    code.extend_from_slice(match shell {
        "bash" => b"__start_kubectl() { _clap_complete_kubectl \"$@\"; }\n",
        "zsh" => b"_kubectl() { _clap_dynamic_completer_kubectl \"$@\"; }\n",
        _ => b"",
    });
    Ok(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shells_get_code() {
        for shell in ["bash", "zsh", "fish", "powershell", "elvish"] {
            let code = String::from_utf8(code(shell).expect("code")).expect("text");
            assert!(code.contains(VARIABLE), "{shell}");
        }
        assert!(code("tcsh").is_err());
    }
}

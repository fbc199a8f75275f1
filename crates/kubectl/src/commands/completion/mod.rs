//! `completion`: code for shells. It asks this program for words, with [`VARIABLE`] set
//! ([`answer`]): verbs and flags, and what is on the server ([`words`]).

mod words;

use std::ffi::OsString;

use clap::Args;
use clap_complete::env::{CompleteEnv, Shells};

use super::Verb;
use crate::error::Error;
use crate::kube::Kube;
use crate::printers;

/// Names the shell that asks.
const VARIABLE: &str = "KUBECTL_COMPLETE";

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
    Ok(code)
}

/// Gives a shell the words that it asks for; whether one asked.
///
/// # Errors
/// When it asks in another way than its code does.
pub(crate) fn answer(args: Vec<OsString>) -> Result<bool, clap::Error> {
    // After the word that ends ours, and the last is still being written.
    let typed = args.iter().skip_while(|word| *word != "--").skip(1);
    let typed: Vec<String> = typed.map(|word| word.to_string_lossy().into_owned()).collect();
    let (current, before) = typed.split_last().map_or(("", &[][..]), |(last, before)| (last, before));
    let here = std::env::current_dir().ok();
    CompleteEnv::with_factory(|| words::command(before, current))
        .var(VARIABLE)
        .try_complete(args, here.as_deref())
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

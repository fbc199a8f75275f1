//! The confirmation that `restore` and `members recover` ask for.

use anyhow::ensure;

/// The consequences of a command, for the operator to confirm.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Question {
    /// The consequences, one to a line.
    pub text: String,
    /// Whether other members answer. Only then does a script need `--force`.
    pub is_required: bool,
}

/// Asks a question, and fails unless the command may go on.
pub type Confirm<'a> = &'a dyn Fn(&Question) -> anyhow::Result<()>;

/// The answer of a caller who cannot be asked.
///
/// # Errors
/// The question is required.
pub fn unattended(question: &Question) -> anyhow::Result<()> {
    ensure!(!question.is_required, "{}\nNothing was changed. To go on, add --force", question.text);
    Ok(())
}

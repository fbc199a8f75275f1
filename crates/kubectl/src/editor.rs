//! Objects in the user's editor, again and again until what is done with them
//! succeeds: for `edit`, and for what else can be edited before it is sent.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use api::{Object, Reason};
use serde_json::Value;

use crate::error::Error;
use crate::printers;
use crate::resource_info::Info;
use api::yaml;

/// What the user reads above an object.
pub(crate) const HEADER: &str = "\
# Please edit the object below. Lines beginning with a '#' will be ignored,
# and an empty file will abort the edit. If an error occurs while saving this file will be
# reopened with the relevant failures.
#
";

/// What came of one edited file.
#[derive(Default)]
pub(crate) struct Results {
    /// What the file is to say when it is opened again.
    reasons: String,
    again: bool,
    refused: bool,
    gone: bool,
}

#[derive(clap::Args, Clone, Copy)]
pub(crate) struct EditorFlags {
    /// Use CRLF line endings in the edited file
    #[arg(long)]
    windows_line_endings: bool,
}

/// Objects to edit.
pub(crate) struct Session<'a> {
    pub(crate) infos: &'a [Info],
    pub(crate) is_json: bool,
    pub(crate) flags: EditorFlags,
    /// Comments above the objects; JSON has none.
    pub(crate) header: &'static str,
}

/// Whether objects are edited as JSON, as `-o` has it.
pub(crate) fn is_json(output: &str) -> Result<bool, Error> {
    match output {
        "yaml" => Ok(false),
        "json" => Ok(true),
        other => Err(Error::message(format!("The flag 'output' must be one of yaml|json, not {other:?}"))),
    }
}

impl Session<'_> {
    /// Gives what was edited to `send`. Without a change, nothing is sent.
    ///
    /// # Errors
    /// What `send` fails with; the user's text is kept in a file then.
    pub(crate) async fn run(
        &self,
        send: impl AsyncFn(Vec<Object>) -> Result<Results, Error>,
    ) -> Result<(), Error> {
        let shown = shown(self.infos, self.is_json)?;
        let header = if self.is_json { "" } else { self.header };
        let mut text = format!("{header}{shown}");
        let mut last: Option<String> = None;
        loop {
            if self.flags.windows_line_endings {
                text = text.replace('\n', "\r\n");
            }
            let (edited, file) = open(&text, if self.is_json { "json" } else { "yaml" })?;
            if last.as_ref().is_some_and(|last| stripped(last) == stripped(&edited)) {
                return Err(preserved(&file, "Edit cancelled, no valid changes were saved."));
            }
            if stripped(&edited) == stripped(&shown) {
                std::fs::remove_file(&file)?;
                eprintln!("Edit cancelled, no changes made.");
                return Ok(());
            }
            if stripped(&edited).is_empty() {
                std::fs::remove_file(&file)?;
                eprintln!("Edit cancelled, saved file was empty.");
                return Ok(());
            }
            let results = match read(&edited) {
                Ok(objects) => send(objects).await.map_err(|error| preserved(&file, &error.text()))?,
                Err(why) => Results {
                    reasons: commented(&format!("The edited file had a syntax error: {why}")),
                    again: true,
                    ..Results::default()
                },
            };
            if results.refused {
                eprintln!("You can run `kubectl replace -f {}` to try this update again.", file.display());
                return Err(Error::Exit(1));
            }
            if results.gone {
                eprintln!(
                    "The edits you made on deleted resources have been saved to {:?}",
                    file.display().to_string()
                );
                return Err(Error::Exit(1));
            }
            std::fs::remove_file(&file)?;
            if !results.again {
                return Ok(());
            }
            text = format!("{header}{}{}", results.reasons, stripped(&edited));
            last = Some(edited);
        }
    }
}

impl Results {
    /// Says why the server does not take an object, and what is to be done about it.
    pub(crate) fn add(&mut self, info: &Info, status: &api::Status) {
        let (resource, name) = (info.resource.qualified(), &info.name);
        match status.reason {
            Reason::Invalid => {
                self.again = true;
                let causes = status.details.as_ref().map(|details| details.causes.as_slice());
                let mut reason = format!("{resource} {name:?} was not valid:");
                for cause in causes.unwrap_or_default() {
                    let _ = write!(reason, "\n* {}: {}", cause.field, cause.message);
                }
                self.reasons.push_str(&commented(&reason));
                eprintln!("error: {resource} {name:?} is invalid");
            }
            Reason::NotFound => {
                self.gone = true;
                eprintln!("error: {resource} {name:?} could not be found on the server");
            }
            _ => {
                self.refused = true;
                eprintln!("error: {resource} {name:?} could not be patched: {}", status.message);
            }
        }
    }
}

/// The text to edit.
fn shown(infos: &[Info], is_json: bool) -> Result<String, Error> {
    let objects: Vec<Value> =
        infos.iter().filter_map(|info| info.object.clone()).map(Object::into_value).collect();
    let value = match objects.as_slice() {
        [only] => only.clone(),
        several => serde_json::json!({"apiVersion": "v1", "items": several, "kind": "List", "metadata": {}}),
    };
    if is_json { printers::json_text(&value) } else { Ok(yaml::to_string(&value)) }
}

fn read(text: &str) -> Result<Vec<Object>, String> {
    let value = api::yaml::parse(text).map_err(|error| api::text::chain(&error))?;
    let items = match value["kind"].as_str() {
        Some("List") => value["items"].as_array().cloned().unwrap_or_default(),
        _ => vec![value],
    };
    items.into_iter().map(|item| Object::from_value(item).map_err(|error| error.to_string())).collect()
}

/// A reason as comments, with an empty one behind.
fn commented(reason: &str) -> String {
    let lines: Vec<String> = reason.lines().map(|line| format!("# {line}\n")).collect();
    format!("{}#\n", lines.concat())
}

/// The text without top-level comments. An indented `#` may be part of a block scalar.
fn stripped(text: &str) -> String {
    let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    let text = lines.join("\n");
    if text.trim().is_empty() { String::new() } else { format!("{}\n", text.trim_end()) }
}

/// Lets an editor change a text, and gives it with the file that it is in.
fn open(text: &str, ending: &str) -> Result<(String, PathBuf), Error> {
    let set = |name: &str| std::env::var(name).ok().filter(|value| !value.trim().is_empty());
    let editor = set("KUBE_EDITOR").or_else(|| set("EDITOR")).unwrap_or_else(|| "vi".to_owned());
    let file = tempfile::Builder::new().prefix("kubectl-edit-").suffix(&format!(".{ending}")).tempfile()?;
    std::fs::write(file.path(), text)?;
    let (_, path) = file.keep().map_err(|error| Error::message(error.to_string()))?;
    // The editor may have arguments; the file's name is one more.
    let ended = std::process::Command::new("sh")
        .arg("-c")
        .arg(format!("{editor} \"$1\""))
        .arg("kubectl-edit")
        .arg(&path)
        .status();
    match ended {
        Ok(status) if status.success() => Ok((api::yaml::read_text(&path)?, path)),
        Ok(status) => {
            Err(preserved(&path, &format!("there was a problem with the editor {editor:?}: {status}")))
        }
        Err(error) => Err(preserved(&path, &format!("unable to launch the editor {editor:?}: {error}"))),
    }
}

/// An error after which the user finds their text again.
fn preserved(file: &Path, why: &str) -> Error {
    eprintln!("A copy of your changes has been stored to {:?}", file.display().to_string());
    Error::message(why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_do_not_count() {
        assert_eq!(stripped("# a\nx: |\n  # b\n# c\n\n"), "x: |\n  # b\n");
        assert_eq!(stripped(HEADER), "");
        assert_eq!(commented("a\nb"), "# a\n# b\n#\n");
    }

    #[test]
    fn edited_texts_are_read() {
        assert_eq!(read("kind: A\n").expect("one").len(), 1);
        let list = "kind: List\nitems:\n- kind: A\n- kind: B\n";
        assert_eq!(read(list).expect("list").iter().map(Object::kind).collect::<Vec<_>>(), ["A", "B"]);
        assert!(read("a: [").is_err());
        assert!(read("- 1").is_err());
    }
}

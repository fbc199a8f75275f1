//! Query parameters of reads and writes.

use api::{FieldError, Path, Status};
use serde_json::json;

use crate::registry::{FieldValidation, ListQuery, Matching, WatchQuery};
use crate::service::{field_selector, label_selector};

/// How long the name of a field manager may be.
const LONGEST_MANAGER: usize = 128;

/// The parameters in the order given.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// Reads a query string.
    #[must_use]
    pub(crate) fn parse(text: &str) -> Self {
        Self(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
    }

    /// Makes it the query of a watch, of one object if a name is given.
    pub(crate) fn watches(&mut self, name: String) {
        self.0.insert(0, ("watch".to_owned(), "true".to_owned()));
        if !name.is_empty() {
            self.0.insert(0, ("fieldSelector".to_owned(), format!("metadata.name={name}")));
        }
    }

    /// A parameter's first value.
    #[must_use]
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// A parameter's values.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// A parameter that is a switch: there and neither `false` nor `0`.
    #[must_use]
    pub(crate) fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value != "0" && !value.eq_ignore_ascii_case("false"))
    }

    /// A parameter that is a number.
    ///
    /// # Errors
    /// It is none.
    pub(crate) fn number(&self, name: &str) -> Result<Option<i64>, Status> {
        match self.get(name) {
            None | Some("") => Ok(None),
            Some(text) => text.parse().map(Some).map_err(|_| {
                Status::bad_request(format!("strconv.ParseInt: parsing {text:?}: invalid syntax"))
            }),
        }
    }

    fn text(&self, name: &str) -> String {
        self.get(name).unwrap_or_default().to_owned()
    }

    /// `resourceVersionMatch`, with the rules of upstream's `ValidateListOptions`.
    fn matching(&self, is_watch: bool) -> Result<Matching, Status> {
        let given = self.get("resourceVersionMatch").unwrap_or_default();
        let has_initial_events = self.get("sendInitialEvents").is_some();
        if given.is_empty() && !has_initial_events {
            return Ok(Matching::Unset);
        }
        let matching = match given {
            "NotOlderThan" => Matching::NotOlderThan,
            "Exact" if !is_watch => Matching::Exact,
            _ => Matching::Unset,
        };
        let (is_given, version) = (!given.is_empty(), self.text("resourceVersion"));
        let field = Path::new("resourceVersionMatch");
        let forbidden =
            |is_broken: bool, detail: &str| is_broken.then(|| FieldError::forbidden(&field, detail));
        let unsupported = |supported: &[&str]| {
            (is_given && !supported.contains(&given))
                .then(|| FieldError::not_supported(&field, given, supported))
        };
        let continued = forbidden(
            is_given && !self.text("continue").is_empty(),
            "resourceVersionMatch is forbidden when continue is provided",
        );
        let errors = if is_watch {
            vec![
                forbidden(
                    has_initial_events && given != "NotOlderThan",
                    "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
                ),
                forbidden(
                    !has_initial_events,
                    "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
                ),
                unsupported(&["NotOlderThan"]),
                continued,
            ]
        } else {
            vec![
                forbidden(
                    is_given && version.is_empty(),
                    "resourceVersionMatch is forbidden unless resourceVersion is provided",
                ),
                continued,
                unsupported(&["Exact", "NotOlderThan", ""]),
                forbidden(
                    given == "Exact" && version == "0",
                    "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"",
                ),
                has_initial_events.then(|| {
                    FieldError::forbidden(
                        &Path::new("sendInitialEvents"),
                        "sendInitialEvents is forbidden for list",
                    )
                }),
            ]
        };
        let errors: Vec<FieldError> = errors.into_iter().flatten().collect();
        if errors.is_empty() {
            Ok(matching)
        } else {
            Err(Status::invalid("meta.k8s.io", "ListOptions", "", &errors))
        }
    }

    /// What a list asks for.
    ///
    /// # Errors
    /// A parameter that makes no sense.
    pub(crate) fn list(&self) -> Result<ListQuery, Status> {
        self.number("timeoutSeconds")?;
        Ok(ListQuery {
            labels: label_selector(self.get("labelSelector").unwrap_or_default())?,
            fields: field_selector(self.get("fieldSelector").unwrap_or_default())?,
            limit: usize::try_from(self.number("limit")?.unwrap_or(0)).unwrap_or(0),
            continue_token: self.text("continue"),
            resource_version: self.text("resourceVersion"),
            matching: self.matching(false)?,
        })
    }

    /// What a watch asks for.
    ///
    /// # Errors
    /// A parameter that makes no sense.
    pub(crate) fn watch(&self) -> Result<WatchQuery, Status> {
        Ok(WatchQuery {
            labels: label_selector(self.get("labelSelector").unwrap_or_default())?,
            fields: field_selector(self.get("fieldSelector").unwrap_or_default())?,
            resource_version: self.text("resourceVersion"),
            matching: self.matching(true)?,
            send_initial_events: self.get("sendInitialEvents").map(|_| self.flag("sendInitialEvents")),
        })
    }

    /// Whether a write shall do everything but store, and what happens to unknown fields.
    /// `options` is what the parameters of such a write are called.
    ///
    /// # Errors
    /// Values that mean nothing.
    pub(crate) fn write_options(&self, options: &str) -> Result<(bool, FieldValidation), Status> {
        let mut errors = Vec::new();
        let manager = self.get("fieldManager").unwrap_or_default();
        let is_unprintable = |one: char| one.is_control() || (one.is_whitespace() && one != ' ');
        if manager.len() > LONGEST_MANAGER {
            errors.push(FieldError::too_long(&Path::new("fieldManager"), LONGEST_MANAGER));
        } else {
            for (at, one) in manager.char_indices().filter(|(_, one)| is_unprintable(*one)) {
                let detail = format!("invalid character U+{:04X} (at position {at})", u32::from(one));
                errors.push(FieldError::invalid(&Path::new("fieldManager"), manager, detail));
            }
        }
        let dry_run: Vec<&str> = self.all("dryRun").collect();
        if dry_run.iter().any(|one| *one != "All") {
            errors.push(FieldError::not_supported(&Path::new("dryRun"), json!(dry_run), &["All"]));
        }
        let validation = match self.get("fieldValidation") {
            None | Some("" | "Warn") => FieldValidation::Warn,
            Some("Ignore") => FieldValidation::Ignore,
            Some("Strict") => FieldValidation::Strict,
            Some(other) => {
                let allowed = ["", "Ignore", "Strict", "Warn"];
                errors.push(FieldError::not_supported(&Path::new("fieldValidation"), other, &allowed));
                FieldValidation::Warn
            }
        };
        if errors.is_empty() {
            Ok((!dry_run.is_empty(), validation))
        } else {
            Err(Status::invalid("meta.k8s.io", options, "", &errors))
        }
    }
}

//! Container logs: what they show, and whether their errors still hold.

use std::collections::BTreeMap;

use api::Status;
use component_rules::typed::at;

use super::configuration::PROGRAM_FIELDS;
use super::hints::{self, Hint};
use super::log_lines::{self, Level, Line};
use super::template::PodContainer;
use super::{access, configuration, dependencies, known_errors, log_shippers, servers, stale};
use crate::command::kubectl;
use crate::finding::{Finding, Link};
use crate::history;
use crate::object_ref::{Kind as _, rest_path};
use crate::reason::Reason;
use crate::report::Change;
use crate::snapshot::{GRACE, RECENT, Request, Snapshot, describe_failure};

/// Seconds for which a ready container's error is followed to its cause.
const CURRENT: i64 = 300;
/// The number of occurrences from which an error is persistent.
const REPETITIONS: usize = 3;
/// Limit of the distinct errors that are compared with the spec.
const MAX_ERRORS: usize = 8;
/// The number of errors in a row after which a program does nothing else.
const UNBROKEN_ERRORS: usize = 8;

/// Seconds within which a running program sees a changed volume, and shows the effect.
const RELOAD: i64 = 180;

/// The end of the log of a container's latest run.
pub(super) struct Log<'a> {
    container: &'a PodContainer<'a>,
    pub(super) lines: Vec<Line>,
    is_previous: bool,
    /// The reason why the log could not be read.
    pub(super) failure: Option<Status>,
}

impl<'a> Log<'a> {
    pub(super) fn read(snapshot: &Snapshot, container: &'a PodContainer<'a>) -> Self {
        let status = container.status;
        let has_just_started = snapshot.age(at!(status.state.running.started_at)) < 2;
        let is_previous = (at!(status.state.waiting).is_some() || has_just_started)
            && at!(status.last_state.terminated).is_some();
        Self::of_run(snapshot, container, is_previous)
    }

    /// The log of the run that ended last.
    pub(super) fn of_exit(snapshot: &Snapshot, container: &'a PodContainer<'a>) -> Self {
        let status = container.status;
        Self::of_run(snapshot, container, at!(status.state.terminated).is_none())
    }

    fn of_run(snapshot: &Snapshot, container: &'a PodContainer<'a>, is_previous: bool) -> Self {
        let PodContainer { pod, status, .. } = *container;
        let (count, limit) = if snapshot.is_focused() { (5000, 1 << 20) } else { (500, 1 << 17) };
        let read = |count: usize| {
            snapshot.body(Request::Proxied(format!(
                "{}/log?container={}&timestamps=true&tailLines={count}&limitBytes={limit}{}",
                rest_path("v1", pod.namespace(), "pods", pod.name()),
                status.name,
                if is_previous { "&previous=true" } else { "" }
            )))
        };
        // The limit of bytes cuts off the newest lines.
        let body = read(count).and_then(|body| if body.len() < limit { Ok(body) } else { read(count / 10) });
        let failure = body.as_ref().err().cloned();
        let mut lines = log_lines::parse(&String::from_utf8_lossy(body.unwrap_or_default()));
        if status.ready && !is_previous {
            log_shippers::drop_relayed(snapshot, container, &mut lines);
        }
        Self { container, lines, is_previous, failure }
    }

    /// Adds the most telling lines, and the command that shows the rest.
    pub(super) fn attach(&self, finding: Finding) -> Finding {
        let PodContainer { pod, spec, .. } = *self.container;
        let script = kubectl!(pod.namespace(), "logs", pod.name(), "-c", spec.name);
        finding
            .quoting(log_lines::summary(&self.lines))
            .details(self.failure.as_ref().map(|status| describe_failure(status, "get", "pods/log")))
            .inspect(if self.is_previous { script.literal("--previous") } else { script })
    }

    pub(super) fn has_errors(&self) -> bool {
        self.since_recovery().iter().any(Line::is_error)
    }

    /// Whether the container keeps saying that it fails or waits.
    pub(super) fn is_stuck(&self) -> bool {
        let last: Vec<&Line> = self.lines.iter().rev().take(4 * REPETITIONS).collect();
        let waits =
            last.iter().filter(|line| line.is_error() || line.mentions(&["waiting", "not ready", "retry"]));
        waits.count() > REPETITIONS
    }

    /// The explanation of the last error that has one.
    pub(super) fn hint(&self, snapshot: &Snapshot) -> Option<Hint> {
        let errors = repetitions(self.since_recovery().iter().filter(|line| line.is_error()));
        errors.iter().find_map(|lines| hints::explain(snapshot, self.container, lines[0]))
    }

    /// The explanation of a failed program's last line, which need not be marked as an error.
    pub(super) fn final_hint(&self, snapshot: &Snapshot) -> Option<Hint> {
        let last = self
            .lines
            .last()
            .filter(|line| line.level == Level::Warning || line.mentions(&["env", "variable"]))?;
        hints::explain(snapshot, self.container, last)
    }

    /// Faults in the cluster that explain the errors, and that still hold.
    pub(super) fn causes(&self, snapshot: &Snapshot) -> Vec<Link> {
        // A ready container has got over its older errors.
        let is_over = |line: &Line| {
            self.container.status.ready
                && !self.is_previous
                && (age(snapshot, line) > CURRENT || line.level == Level::Info)
        };
        let lines: Vec<&Line> = self.lines.iter().filter(|line| !is_over(line)).collect();
        let denials = lines.iter().copied().filter(|line| line.mentions(&["serviceaccount"]));
        let denials = repetitions(denials);
        if let Some(denial) =
            denials.iter().find_map(|same| access::denial(snapshot, self.container, &same[0].text))
        {
            return vec![denial];
        }
        let mut causes = dependencies::causes(snapshot, self.container, &lines);
        if let Some(outdated) = stale::explain(snapshot, self.container) {
            causes.retain(|cause| !stale::explains(&outdated, cause));
            causes.push(outdated);
        }
        if causes.is_empty() {
            causes.extend(self.failing_server(snapshot).or_else(|| self.changed_server(snapshot)));
        }
        causes
    }

    /// Adds the causes, or else what has happened to the container's dependencies.
    pub(super) fn with_causes(&self, snapshot: &Snapshot, finding: Finding) -> Finding {
        let causes = self.causes(snapshot);
        if causes.is_empty() {
            return servers::with_recent_events(snapshot, self.container, finding);
        }
        finding.because(causes)
    }

    /// As [`Self::failing_server`], for errors and warnings of any kind.
    fn changed_server(&self, snapshot: &Snapshot) -> Option<Link> {
        let errors = repetitions(self.since_recovery().iter().filter(|line| line.level >= Level::Warning));
        let last_error = errors.iter().position(|lines| lines[0].is_error());
        errors.iter().enumerate().find_map(|(index, lines)| {
            let is_fatal = !self.container.status.ready && Some(index) == last_error;
            if !is_fatal && !is_ongoing(snapshot, lines) {
                return None;
            }
            let hint = hints::explain(snapshot, self.container, lines[0]);
            if hint.as_ref().is_some_and(|hint| hint.is_confirmed) {
                return None;
            }
            let is_understood = hint.is_some() && !known_errors::is_remote(lines[0]);
            servers::changed(snapshot, self.container, lines, is_understood)
        })
    }

    /// The server behind an error that goes on, or behind the last one of a container that is not ready.
    fn failing_server(&self, snapshot: &Snapshot) -> Option<Link> {
        let errors = repetitions(self.since_recovery().iter().filter(|line| line.is_error()));
        let is_down = !self.container.status.ready;
        errors.iter().enumerate().find_map(|(index, lines)| {
            let is_current = (is_down && index == 0) || is_ongoing(snapshot, lines);
            let line = is_current.then_some(lines[0])?;
            servers::blocked(snapshot, self.container, line)
                .or_else(|| servers::explain(snapshot, self.container, line))
        })
    }

    /// The finding for a ready container that logs errors. Healthy programs do so too, so it is a
    /// problem only if the spec confirms the error, or if the error goes on and is of a known kind,
    /// fills the log or follows a change of settings.
    pub(super) fn complaint(&self, snapshot: &Snapshot) -> Option<Finding> {
        let container = self.container;
        let is_recent = |line: &&Line| age(snapshot, line) <= RECENT;
        let recent: Vec<&Line> = self.since_recovery().iter().filter(is_recent).collect();
        let is_dominant = recent.iter().filter(|line| line.is_error()).count() * 5 >= recent.len() * 4
            || recent.iter().rev().take_while(|line| line.is_error()).count() >= UNBROKEN_ERRORS;
        let errors = repetitions(self.since_recovery().iter().filter(|line| line.level >= Level::Warning));
        for lines in &errors {
            let is_ongoing = lines[0].is_error() && is_ongoing(snapshot, lines);
            let hint = hints::explain(snapshot, container, lines[0]);
            let is_fault = match &hint {
                Some(hint) => is_ongoing || hint.is_confirmed,
                None => is_ongoing && (is_dominant || self.was_reconfigured(snapshot)),
            };
            let follows_change = !is_fault && self.follows_change(snapshot, lines);
            if is_fault || follows_change {
                let kind = if lines[0].is_error() { "errors" } else { "warnings" };
                let says = match follows_change {
                    true => format!(
                        "is running and ready, but {container} logs {kind} since its settings changed"
                    ),
                    false => format!("is running and ready, but {container} logs errors"),
                };
                let finding =
                    self.attach(Finding::failing(Reason::LoggedErrors, says)).quoting([lines[0].shown()]);
                let finding = servers::with_recent_events(snapshot, container, finding);
                let finding = match hint.filter(|_| is_fault) {
                    Some(hint) => hint.apply(container, finding),
                    None => finding.unexplained(),
                };
                return Some(configuration::blame(container, finding, PROGRAM_FIELDS));
            }
        }
        if errors.is_empty() || !snapshot.is_focused() {
            return None;
        }
        let says = format!(
            "is running and ready; the log of {container} has errors or warnings, which may be harmless"
        );
        let counted =
            errors.iter().map(|lines| format!("{} ({} in the lines read)", lines[0].shown(), lines.len()));
        let has_stopped = self.lines.last().is_some_and(|line| line.level < Level::Warning)
            && errors.iter().all(|lines| age(snapshot, lines[0]) > GRACE && !is_ongoing(snapshot, lines));
        if has_stopped {
            let says = format!("is running and ready; the earlier errors of {container} have stopped");
            return Some(Finding::notice(Reason::EarlierErrors, says).quoting(counted));
        }
        let change = self.last_update(snapshot);
        let finding = Finding::notice(Reason::LoggedErrors, says).quoting(counted);
        let finding = servers::with_recent_events(snapshot, container, finding)
            .details(change.as_ref().map(history::aside));
        Some(match self.hint(snapshot) {
            Some(hint) => Finding { scripts: Vec::new(), ..hint.apply(container, finding) },
            None => finding,
        })
    }

    /// Whether a message goes on that the running program first wrote just after its settings changed.
    fn follows_change(&self, snapshot: &Snapshot, lines: &[&Line]) -> bool {
        if !is_ongoing(snapshot, lines) {
            return false;
        }
        let shape = lines[0].shape();
        let first = self.lines.iter().find(|line| line.shape() == shape).and_then(|line| line.time);
        let start = self.lines.first().and_then(|line| line.time);
        let changed = self.last_update(snapshot).and_then(|change| api::time::parse(&change.time));
        let (Some(start), Some(changed), Some(first)) = (start, changed, first) else { return false };
        start < changed && (0..=RELOAD).contains(&(first.as_second() - changed.as_second()))
    }

    fn last_update(&self, snapshot: &Snapshot) -> Option<Change> {
        let finding = configuration::blame(self.container, Finding::default(), PROGRAM_FIELDS);
        history::recent_update(snapshot, &finding.suspects)
    }

    fn was_reconfigured(&self, snapshot: &Snapshot) -> bool {
        let finding =
            configuration::blame(self.container, Finding::default(), &[".env", ".command", ".args"]);
        history::last_update(snapshot, &finding.suspects).is_some()
    }

    fn since_recovery(&self) -> &[Line] {
        &self.lines[self.lines.iter().rposition(Line::is_recovery).unwrap_or_default()..]
    }
}

/// Seconds since a line was written; 0 if it has no timestamp.
fn age(snapshot: &Snapshot, line: &Line) -> i64 {
    line.time.map_or(0, |time| snapshot.now.as_second() - time.as_second())
}

/// The occurrences of the last distinct messages. Both levels are ordered newest first.
fn repetitions<'a>(lines: impl DoubleEndedIterator<Item = &'a Line>) -> Vec<Vec<&'a Line>> {
    let (mut positions, mut groups) = (BTreeMap::new(), Vec::<Vec<&Line>>::new());
    for line in lines.rev() {
        let position = *positions.entry(line.shape()).or_insert(groups.len());
        match groups.get_mut(position) {
            Some(group) => group.push(line),
            None => groups.push(vec![line]),
        }
    }
    groups.truncate(MAX_ERRORS);
    groups
}

/// Whether an error has been repeated for a while, and its next occurrence is not overdue.
fn is_ongoing(snapshot: &Snapshot, lines: &[&Line]) -> bool {
    let ages: Vec<i64> = lines.iter().map(|line| age(snapshot, line)).filter(|age| *age <= RECENT).collect();
    let [newest, .., oldest] = ages[..] else { return false };
    let interval = (oldest - newest) / (ages.len() as i64 - 1);
    // A flood pushes its own beginning out of the lines that are read.
    let has_lasted = oldest - newest >= 10 || ages.len() > 100;
    ages.len() >= REPETITIONS && has_lasted && newest <= 2 * interval + 15
}

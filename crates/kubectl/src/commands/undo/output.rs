//! Prints an undo's plan and its results.

use change_history::{Change, Operation};
use undo::{Action, ObjectName, Outcome, Plan, Report, Step, StepResult};

use crate::commands::past;
use crate::error::Error;
use crate::printers::{self, table::Lines};

/// The plan for one object.
pub(super) fn diff(plan: &Plan, step: &Step) -> Result<(), Error> {
    if !step.writes() {
        return Ok(());
    }
    let note = if step.note.is_empty() { String::new() } else { format!(", {}", step.note) };
    let diff = past::unified_diff(step.before.as_ref(), step.after.as_ref());
    printers::write(&format!("{}\n{diff}", one_line(&format!("{}{note}", plan.description))))?;
    if step.after.as_ref().is_some_and(|after| !after["metadata"]["ownerReferences"].is_null()) {
        warn(&format!(
            "{} has an owner; its controller or the garbage collector may reverse this",
            step.object
        ));
    }
    plan.warnings.iter().chain(&plan.gaps).for_each(|text| warn(text));
    Ok(())
}

/// The plan for many objects.
pub(super) fn table(plan: &Plan) -> Result<(), Error> {
    printers::line(one_line(&plan.description))?;
    let mut lines = Lines::default();
    if !plan.steps.is_empty() {
        lines.push(["ACTION", "NAMESPACE", "OBJECT", "NOTE"]);
    }
    for step in &plan.steps {
        let action = match step.action {
            Action::Create => "create",
            Action::Update if step.replaces() => "replace",
            Action::Update => "update",
            Action::Unchanged => "unchanged",
            Action::Skip => "skip",
            Action::Lost => "LOST",
        };
        let namespace =
            if step.object.namespace.is_empty() { "<none>" } else { step.object.namespace.as_str() };
        let (object, note) = (step.object.to_string(), note(step));
        let cells = [action, namespace, object.as_str(), note.as_str()];
        lines.push(cells.into_iter().filter(|cell| !cell.is_empty()).map(one_line));
    }
    printers::write(&lines.take())?;
    if plan.omitted > 0 {
        printers::line(format!("Left to the controllers that recreate them: {}.", count(plan.omitted)))?;
    }
    plan.warnings.iter().chain(&plan.gaps).for_each(|text| warn(text));
    Ok(())
}

/// Ends an undo that writes nothing, and fails if the plan is incomplete.
pub(super) fn forecast(plan: &Plan, only: Option<&Step>) -> Result<(), Error> {
    if !plan.is_complete() {
        let missing = plan.steps.iter().filter(|step| step.action == Action::Lost || step.incomplete);
        let missing = missing.map(|step| format!("{}: {}", label(&step.object, true), step.note));
        return Err(incomplete("the undo cannot be complete", missing.chain(plan.gaps.iter().cloned()), ""));
    }
    let writes = plan.steps.iter().filter(|step| step.writes()).count();
    printers::line(one_line(&match only {
        Some(step) if writes == 0 => format!("{} unchanged", step.object),
        Some(step) => format!("{} restored (server dry run)", step.object),
        None if writes == 0 => "Nothing to restore.".to_owned(),
        None => format!("Would restore {} (server dry run).", count(writes)),
    }))
}

/// Names what is back, and fails with what is not. `flag` must be added to resume.
pub(super) fn report(plan: &Plan, report: &Report, is_single: bool, flag: Option<&str>) -> Result<(), Error> {
    let mut namespaces =
        report.results.iter().map(|result| &result.object.namespace).filter(|name| !name.is_empty());
    let first = namespaces.next();
    let shows_namespace = namespaces.any(|name| Some(name) != first);
    let mut restored = 0;
    for result in report.results.iter().filter(|result| result.outcome == Outcome::Restored) {
        // Neither is restored while its objects are missing.
        let verb = if result.object.has_contents() && !report.complete { "recreated" } else { "restored" };
        let note = if result.note.is_empty() { String::new() } else { format!(" ({})", result.note) };
        printers::line(one_line(&format!("{} {verb}{note}", label(&result.object, shows_namespace))))?;
        restored += 1;
    }
    if report.complete {
        return if is_single { Ok(()) } else { printers::line(format!("Restored {}.", count(restored))) };
    }
    let missing = report
        .results
        .iter()
        .filter(|result| matches!(result.outcome, Outcome::Failed | Outcome::Incomplete));
    let missing = missing.map(|result| format!("{}: {}", label(&result.object, true), result.note));
    // What the plan knew to be missing would be missing again.
    let is_surprise = |(step, result): (&Step, &StepResult)| match result.outcome {
        Outcome::Failed => step.writes(),
        outcome => outcome == Outcome::Incomplete && !step.incomplete,
    };
    let advice = match flag {
        _ if !plan.steps.iter().zip(&report.results).any(is_surprise) => String::new(),
        Some(flag) => format!("\nTo resume, run the command again with {flag}."),
        None => "\nTo resume, run the command again.".to_owned(),
    };
    Err(incomplete("the undo is incomplete", missing.chain(report.gaps.iter().cloned()), &advice))
}

/// A user's name or a map key must not be able to forge a line.
pub(super) fn one_line(text: &str) -> String {
    printers::escape(text).replace('\n', "\\n").replace('\t', "\\t")
}

/// The step's note, and the fields that an update changes.
fn note(step: &Step) -> String {
    let (before, after) = (step.before.clone(), step.after.clone());
    let mut change = Change { operation: Operation::Update, before, after, ..Change::default() };
    let is_routine = change.compare();
    if is_routine || change.fields.is_empty() || step.replaces() {
        step.note.clone()
    } else if step.note.is_empty() {
        change.summary()
    } else {
        format!("{}: {}", step.note, change.summary())
    }
}

fn incomplete(summary: &str, missing: impl Iterator<Item = String>, advice: &str) -> Error {
    let lines: Vec<String> = missing.map(|text| one_line(&text)).collect();
    Error::message(format!("{summary}:\n  {}{advice}", lines.join("\n  ")))
}

fn label(object: &ObjectName, shows_namespace: bool) -> String {
    if shows_namespace && !object.namespace.is_empty() {
        format!("{object} -n {}", object.namespace)
    } else {
        object.to_string()
    }
}

fn count(objects: usize) -> String {
    format!("{objects} object{}", if objects == 1 { "" } else { "s" })
}

fn warn(text: &str) {
    eprintln!("Warning: {}", one_line(text));
}

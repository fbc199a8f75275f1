use super::{AREAS, Property, Reason};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/why-reasons.md");
const INTRODUCTION: &str = "# Reasons of kubectl why

Generated from `crates/diagnosis/src/reason.rs` by `UPDATE_REFERENCE=1 cargo test -p diagnosis reason`.

[`kubectl why`](../diagnosis.md) prints these reasons, in JSON as `reason`, and the annotation `corten.dev/intended` takes them.
Any other reason is one that Kubernetes or a controller reported in a status or an Event, such as `DiskPressure` or
`BackoffLimitExceeded`.

| Property | Meaning |
|---|---|
| Standard | Kubernetes reports the same reason |
| Missing | To mark it as [intended](../diagnosis.md#intended-states), annotate everything that refers to what is missing |
| Adaptation | If a change of the last day precedes it, the remedy names that change first |
";

#[test]
fn the_reference_page_is_current() {
    let properties = [
        (Property::Standard, "Standard"),
        (Property::Missing, "Missing"),
        (Property::Adaptation, "Adaptation"),
    ];
    let mut page = INTRODUCTION.to_owned();
    for (area, reasons) in AREAS {
        page += &format!("\n## {area}\n\n| Reason | Meaning | Property |\n|---|---|---|\n");
        for (reason, description) in *reasons {
            let property =
                properties.iter().find(|(property, _)| reason.has(*property)).map_or("", |(_, name)| name);
            page += &format!("| `{}` | {description} | {property} |\n", reason.name());
        }
    }
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        std::fs::write(PAGE, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(PAGE).unwrap() == page,
        "{PAGE} is stale; run this test with UPDATE_REFERENCE=1"
    );
}

#[test]
fn a_reported_name_selects_only_standard_reasons() {
    assert_eq!(Reason::reported("Evicted"), Reason::Evicted);
    for name in ["Unreadable", "InvalidName", "SecretNotFound", "VersionMismatch"] {
        assert_eq!(Reason::reported(name), Reason::Reported(name.to_owned()));
    }
}

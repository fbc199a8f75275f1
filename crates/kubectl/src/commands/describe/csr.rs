//! Describes CertificateSigningRequest objects.

use api::types::certificates::v1::CertificateSigningRequest;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::prelude::FromDer as _;
use x509_parser::x509::X509Name;

use super::Subject;
use super::text::{Text, inline_labels, time};
use crate::typed::{at, items, text};

pub(super) fn write(out: &mut Text, subject: &Subject<'_, CertificateSigningRequest>) {
    let object = subject.object;
    let (metadata, spec) = (&object.metadata, at!(object.spec));
    out.field("Name", text(at!(metadata.name)));
    out.field("Labels", inline_labels(at!(metadata.labels)));
    out.field("Annotations", inline_labels(at!(metadata.annotations)));
    out.field("CreationTimestamp", time(at!(metadata.creation_timestamp)));
    out.field("Requesting User", text(at!(spec.username)));
    if !text(at!(spec.signer_name)).is_empty() {
        out.field("Signer", text(at!(spec.signer_name)));
    }
    if let Some(seconds) = at!(spec.expiration_seconds).copied() {
        out.field("Requested Duration", api::time::human_duration(seconds.into()));
    }
    out.field("Status", status(object));
    match at!(spec.request).and_then(|pem| request(&pem.0)) {
        Some(der) => match X509CertificationRequest::from_der(&der) {
            Ok((_, request)) => contents(out, &request),
            Err(error) => out.line(0, format_args!("Error parsing CSR: {error}")),
        },
        None => out.line(0, "Error parsing CSR: PEM block type must be CERTIFICATE REQUEST"),
    }
}

/// `Approved,Issued`.
fn status(object: &CertificateSigningRequest) -> String {
    let has = |kind: &str| items(at!(object.status.conditions)).any(|one| text(at!(one.type_)) == kind);
    let mut words = vec![match (has("Denied"), has("Approved")) {
        (true, _) => "Denied",
        (false, true) => "Approved",
        (false, false) => "Pending",
    }];
    if has("Failed") {
        words.push("Failed");
    }
    if at!(object.status.certificate).is_some_and(|pem| !pem.0.is_empty()) {
        words.push("Issued");
    }
    words.join(",")
}

fn request(pem: &[u8]) -> Option<Vec<u8>> {
    let (_, block) = x509_parser::pem::parse_x509_pem(pem).ok()?;
    (block.label == "CERTIFICATE REQUEST").then_some(block.contents)
}

fn contents(out: &mut Text, request: &X509CertificationRequest<'_>) {
    let subject = &request.certification_request_info.subject;
    out.line(0, "Subject:");
    let first = |mut values: Vec<String>| if values.is_empty() { String::new() } else { values.remove(0) };
    out.field("\tCommon Name", first(of_name(subject, "2.5.4.3")));
    out.field("\tSerial Number", first(of_name(subject, "2.5.4.5")));
    for (title, identifier) in [
        ("Organization", "2.5.4.10"),
        ("Organizational Unit", "2.5.4.11"),
        ("Country", "2.5.4.6"),
        ("Locality", "2.5.4.7"),
        ("Province", "2.5.4.8"),
        ("StreetAddress", "2.5.4.9"),
        ("PostalCode", "2.5.4.17"),
    ] {
        list(out, title, &of_name(subject, identifier));
    }
    let mut names: [Vec<String>; 4] = Default::default();
    for extension in request.requested_extensions().into_iter().flatten() {
        let ParsedExtension::SubjectAlternativeName(alternatives) = extension else { continue };
        for name in &alternatives.general_names {
            match name {
                GeneralName::DNSName(name) => names[0].push((*name).to_owned()),
                GeneralName::RFC822Name(name) => names[1].push((*name).to_owned()),
                GeneralName::URI(uri) => names[2].push((*uri).to_owned()),
                GeneralName::IPAddress(bytes) => names[3].push(address(bytes)),
                _ => {}
            }
        }
    }
    if names.iter().any(|names| !names.is_empty()) {
        out.line(0, "Subject Alternative Names:");
        for (title, names) in ["DNS Names", "Email Addresses", "URIs", "IP Addresses"].iter().zip(&names) {
            list(out, title, names);
        }
    }
}

fn of_name(name: &X509Name<'_>, identifier: &str) -> Vec<String> {
    name.iter_attributes()
        .filter(|one| one.attr_type().to_id_string() == identifier)
        .filter_map(|one| one.as_str().ok().map(str::to_owned))
        .collect()
}

fn list(out: &mut Text, title: &str, values: &[String]) {
    let mut title = format!("{title}:");
    for value in values {
        out.line(0, format_args!("\t{title}\t{value}"));
        title.clear();
    }
}

fn address(bytes: &[u8]) -> String {
    if let Ok(four) = <[u8; 4]>::try_from(bytes) {
        std::net::Ipv4Addr::from(four).to_string()
    } else if let Ok(six) = <[u8; 16]>::try_from(bytes) {
        std::net::Ipv6Addr::from(six).to_string()
    } else {
        "?".into()
    }
}

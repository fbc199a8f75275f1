//! Takes what the kinds' fields are for from the source of `k8s-openapi`, where the texts
//! stand beside the types: they are upstream's, so they are not kept here a second time.
//!
//! The result is compressed text, in pieces that end with a zero: `=NAME` and the text of
//! each definition, then `NAME` and the text of each of its fields.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use flate2::{Compression, write::ZlibEncoder};

const SOURCE: &str = "k8s-openapi";
/// Its folder of the version that is served here.
const VERSION: &str = "src/v1_36";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=build.rs");
    // Not the lock file: any new dependency of any crate would rebuild most of the workspace.
    println!("cargo::rerun-if-changed=../../Cargo.toml");
    let mut files = Vec::new();
    list(&source()?.join(VERSION), &mut files)?;
    files.sort();
    let mut texts = ZlibEncoder::new(Vec::new(), Compression::best());
    for file in files {
        texts.write_all(described(&fs::read_to_string(file)?).as_bytes())?;
    }
    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?);
    fs::write(out.join("descriptions.z"), texts.finish()?)?;
    Ok(())
}

/// Where the dependency's source is: in cargo's registry, or wherever it was vendored.
fn source() -> Result<PathBuf, Box<dyn std::error::Error>> {
    let cargo = env::var_os("CARGO").ok_or("CARGO is not set")?;
    let metadata = |more: &[&str]| {
        let mut command = Command::new(&cargo);
        command.args(["metadata", "--format-version", "1", "--filter-platform"]);
        command.arg(env::var_os("TARGET").unwrap_or_default()).args(more).output()
    };
    let mut output = metadata(&["--offline"])?;
    if !output.status.success() {
        // Packages that this build does not need may not be here yet.
        output = metadata(&[])?;
    }
    if !output.status.success() {
        return Err(format!("cargo metadata: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let manifest =
        packages.filter(|package| package["name"] == SOURCE).find_map(|one| one["manifest_path"].as_str());
    let manifest = manifest.ok_or_else(|| format!("{SOURCE} is not among the dependencies"))?;
    Ok(Path::new(manifest).parent().ok_or("a manifest without a folder")?.to_owned())
}

fn list(folder: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            list(&path, files)?;
        } else {
            files.push(path);
        }
    }
    Ok(())
}

/// The texts of one file, which has one definition at most. Its schema is written in a
/// fixed layout, where the depth of a line says whose text it is.
fn described(source: &str) -> String {
    const OF_TYPE: &str = "            \"";
    const OF_FIELD: &str = "                \"";
    let Some((_, schema)) = source.split_once("fn schema_name()") else { return String::new() };
    let Some(name) = schema.split('"').nth(1) else { return String::new() };
    let own = schema.lines().filter(|line| line.starts_with(OF_TYPE)).find_map(text);
    let mut texts = format!("={name}\0{}\0", own.unwrap_or_default());
    let mut field = None;
    for line in schema.lines() {
        let quoted = line.strip_prefix(OF_FIELD).and_then(|rest| rest.split_once('"'));
        if let Some((name, ": {" | ": ({")) = quoted {
            field = Some(name);
        } else if let (Some(name), Some(text)) = (field, text(line)) {
            texts.extend([name, "\0", text.as_str(), "\0"]);
            field = None;
        }
    }
    texts
}

/// The text of a line that has a description, read as the string literal that it is.
fn text(line: &str) -> Option<String> {
    let (_, rest) = line.split_once("\"description\"")?;
    let literal = rest.get(rest.find('"')? + 1..rest.rfind('"')?)?;
    let mut text = String::with_capacity(literal.len());
    let mut letters = literal.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => match letters.next()? {
                'n' => text.push('\n'),
                't' => text.push('\t'),
                other => text.push(other),
            },
            letter => text.push(letter),
        }
    }
    Some(text)
}

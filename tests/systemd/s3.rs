//! Real S3 servers in the hosts' network, and restic on the hosts.

use std::path::Path;

use anyhow::ensure;
use testkit::Process;
use testkit::systemd::{Fabric, TIMEOUT, Testbed};

pub(crate) const KEY_ID: &str = "GK0123456789abcdef01234567";
pub(crate) const SECRET: &str = "abababababababababababababababababababababababababababababababab";

/// Starts `garage` or `minio` through the script of that name, with its files in `directory`.
pub(crate) fn start_server(name: &str, fabric: &Fabric, directory: &Path) -> anyhow::Result<Process> {
    let path = format!("{}:{}", testkit::tool(name)?.display(), std::env::var("PATH")?);
    let (mut command, log) = (fabric.command("sh"), directory.join("log"));
    let script = testkit::repository().join(format!("tests/systemd/{name}.sh"));
    command.arg(script).arg(directory).args([KEY_ID, SECRET]);
    let server = Process::start(command.env("PATH", path), &log)?;
    testkit::poll_blocking("the S3 server starts", TIMEOUT, || {
        let output = std::fs::read_to_string(&log)?;
        ensure!(output.lines().any(|line| line == "ready"), "{output}");
        Ok(())
    })?;
    Ok(server)
}

/// A testbed whose hosts have restic.
pub(crate) fn testbed(label: &str) -> anyhow::Result<Testbed> {
    let mut testbed = Testbed::new(Fabric::new(label)?)?;
    testbed.bind(&testkit::tool("restic")?.join("restic").canonicalize()?, "/usr/bin/restic");
    Ok(testbed)
}

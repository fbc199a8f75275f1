//! One module per subcommand. Their flags are parsed in `cli/`.

pub(crate) mod address;
pub mod backup;
pub mod certs;
pub(crate) mod change;
pub mod credentials;
pub mod init;
pub mod join;
pub mod members;
pub mod migrate;
pub mod monitor;
pub mod reconfigure;
pub mod reset;
pub mod token;
pub mod upgrade;

//! Controllers of certificates, ServiceAccounts, tokens, RBAC and admission policies.

pub mod admission_policy_status;
pub mod bootstrap_signer;
pub mod certificate_approval;
pub mod certificate_cleaner;
pub mod certificate_signing;
pub mod clusterrole_aggregation;
pub mod csr;
pub mod legacy_token_cleaner;
pub mod root_ca;
pub mod service_account;
pub mod service_account_token;
pub mod token_cleaner;

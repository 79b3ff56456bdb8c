//! Keys, Secrets and tenants' objects stay with those who may have them.

mod egress_policy;
mod key_rotation;
pub(crate) mod locked_doors;
mod renewals;
mod sealed_secrets;
mod tenant;
mod tenant_create;
pub(crate) mod token_roles;
mod user_text;

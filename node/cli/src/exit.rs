//! Failures of commands, and the exit code of each.

use std::io::{self, Write};
use std::process::ExitCode;

use guideway_admin::kubeconfig::AdminError;
use guideway_admin::membership::{InitError, JoinError, KubeconfigError};
use guideway_client::AccessError;
use guideway_client::RequestError;
use guideway_config::LoadError;
use guideway_consensus::{InviteError, LocalClientError};
use guideway_demo::DemoError;
use guideway_host_check::HostError;
use guideway_identity::TokenError;
use guideway_system::file_owner::OwnerError;

use crate::address::AddressError;
use crate::apply::ApplyError;
use crate::backup::BackupCommandError;
use crate::backup::verify::VerifyError;
use crate::ban::BanError;
use crate::bgp_config::BgpError;
use crate::binary::{RunFailure, RunFailureKind};
use crate::certificate::CertificateError;
use crate::delete::DeleteError;
use crate::drain::DrainError;
use crate::edit::EditError;
use crate::egress_policy::PolicyError;
use crate::endpoint_config::EndpointConfigError;
use crate::expose::ExposeError;
use crate::get::GetError;
use crate::history::HistoryError;
use crate::import::ImportError;
use crate::kubernetes::{ConnectError, DisconnectError};
use crate::login::LoginError;
use crate::pool::PoolError;
use crate::rebalance::RebalanceError;
use crate::recover::RecoverCommandError;
use crate::rollout::RolloutError;
use crate::selection::SelectionError;
use crate::sessions::SessionsError;
use crate::setup::SetupError;
use crate::status::StatusError;
use crate::support_bundle::SupportBundleError;
use crate::switchover::SwitchoverError;
use crate::tenant::TenantError;
use crate::tokens::TokensError;
use crate::trace::TraceError;
use crate::upgrade::UpgradeError;

const FAILED: u8 = 1;
const USAGE: u8 = 2;
const CONFIGURATION: u8 = 3;
const DATA_DIRECTORY: u8 = 4;
const ADDRESS: u8 = 5;
const CLUSTER: u8 = 6;
const INCOMPLETE: u8 = 7;
const DIFFERENT: u8 = 8;

/// Every exit code of a failure, with its meaning.
pub(super) const CODES: [(u8, &str); 8] = [
    (FAILED, "general failure; see the error message"),
    (USAGE, "invalid command line"),
    (CONFIGURATION, "invalid configuration or kubeconfig"),
    (
        DATA_DIRECTORY,
        "data directory is uninitialized, already in use, or corrupt",
    ),
    (ADDRESS, "cannot bind an address or port"),
    (CLUSTER, "the cluster is unreachable or rejected the request"),
    (INCOMPLETE, "import left a service out"),
    (DIFFERENT, "`diff --exit-code` found a difference"),
];

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("failed to start the async runtime: {0}")]
    Runtime(io::Error),
    #[error("cannot write to standard output: {0}")]
    Output(io::Error),
    #[error(transparent)]
    Config(#[from] LoadError),
    #[error(transparent)]
    Run(#[from] RunFailure),
    #[error(transparent)]
    Upgrade(#[from] UpgradeError),
    #[error(transparent)]
    Init(#[from] InitError),
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error(transparent)]
    Invite(#[from] InviteError),
    #[error(transparent)]
    Beside(#[from] LocalClientError),
    #[error(transparent)]
    Backup(#[from] BackupCommandError),
    #[error(transparent)]
    Verify(#[from] VerifyError),
    #[error(transparent)]
    SupportBundle(#[from] SupportBundleError),
    #[error(transparent)]
    Recover(#[from] RecoverCommandError),
    #[error(transparent)]
    Kubeconfig(#[from] KubeconfigError),
    #[error(transparent)]
    Owner(#[from] OwnerError),
    #[error("no node named {0:?}; `guideway status` lists the members")]
    UnknownNode(String),
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error("cannot remove the tc filters and routing rules: {0}; run the command as root")]
    RestoreHost(io::Error),
    #[error("cannot write the man pages to {directory:?}: {source}")]
    ManPages {
        directory: std::path::PathBuf,
        source: io::Error,
    },
    #[error("--token: {0}")]
    Token(TokenError),
    #[error(transparent)]
    Status(#[from] StatusError),
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Bgp(#[from] BgpError),
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error(transparent)]
    Disconnect(#[from] DisconnectError),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    History(#[from] HistoryError),
    #[error("there are differences")]
    Differences,
    #[error(transparent)]
    Rollout(#[from] RolloutError),
    #[error(transparent)]
    Import(#[from] ImportError),
    #[error(transparent)]
    Expose(#[from] ExposeError),
    #[error(transparent)]
    Tenant(#[from] TenantError),
    #[error(transparent)]
    Drain(#[from] DrainError),
    #[error(transparent)]
    Ban(#[from] BanError),
    #[error(transparent)]
    Rebalance(#[from] RebalanceError),
    #[error(transparent)]
    Switchover(#[from] SwitchoverError),
    #[error(transparent)]
    Get(#[from] GetError),
    #[error(transparent)]
    Delete(#[from] DeleteError),
    #[error(transparent)]
    Selection(#[from] SelectionError),
    #[error(transparent)]
    Sessions(#[from] SessionsError),
    #[error(transparent)]
    Stats(RequestError),
    #[error(transparent)]
    Trace(#[from] TraceError),
    #[error(transparent)]
    Pool(#[from] PoolError),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    Edit(#[from] EditError),
    #[error(transparent)]
    Tokens(#[from] TokensError),
    #[error(transparent)]
    Login(#[from] LoginError),
    #[error(transparent)]
    Host(#[from] HostError),
    #[error(transparent)]
    EgressPolicy(#[from] PolicyError),
    #[error(transparent)]
    EndpointConfig(#[from] EndpointConfigError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    Demo(#[from] DemoError),
}

impl Failure {
    /// Whether a node may have refused the command.
    pub(super) fn may_be_refusal(&self) -> bool {
        [CLUSTER, USAGE].contains(&self.code())
    }

    fn code(&self) -> u8 {
        match self {
            Failure::Runtime(_) | Failure::Output(_) | Failure::Host(_) => FAILED,
            Failure::Config(_) => CONFIGURATION,
            Failure::Run(failure) => run_code(failure.kind),
            Failure::Upgrade(UpgradeError::Config(_)) => CONFIGURATION,
            Failure::Upgrade(_) => FAILED,
            Failure::Init(_) => DATA_DIRECTORY,
            Failure::Join(JoinError::Directory { .. }) => DATA_DIRECTORY,
            Failure::Tokens(TokensError::Token(_) | TokensError::Output(_)) => FAILED,
            Failure::Tokens(_) => CLUSTER,
            Failure::EgressPolicy(_) | Failure::Address(_) | Failure::Bgp(BgpError::Request(_)) => CLUSTER,
            Failure::Connect(ConnectError::Request(_)) | Failure::Disconnect(_) => CLUSTER,
            Failure::Connect(_) => CONFIGURATION,
            Failure::Bgp(BgpError::NoPool) | Failure::EndpointConfig(EndpointConfigError::NoRoute) => FAILED,
            Failure::Bgp(_) => USAGE,
            Failure::Login(error) => login_code(error),
            Failure::Access(_) => CONFIGURATION,
            Failure::Backup(BackupCommandError::Request(_))
            | Failure::SupportBundle(SupportBundleError::Request(_)) => CLUSTER,
            Failure::Backup(BackupCommandError::Directory(_) | BackupCommandError::Restore(_)) => DATA_DIRECTORY,
            Failure::Backup(_) | Failure::Verify(_) | Failure::SupportBundle(_) => FAILED,
            Failure::Recover(RecoverCommandError::NotConfirmed) => FAILED,
            Failure::Recover(RecoverCommandError::Directory(_) | RecoverCommandError::Stopped(_)) => DATA_DIRECTORY,
            Failure::Recover(RecoverCommandError::Beside(
                LocalClientError::NoNode(_) | LocalClientError::Credentials(_),
            )) => DATA_DIRECTORY,
            Failure::Recover(RecoverCommandError::Beside(_)) => CLUSTER,
            Failure::Kubeconfig(KubeconfigError::Access(_)) => CONFIGURATION,
            Failure::Kubeconfig(KubeconfigError::Request(_)) => CLUSTER,
            Failure::Kubeconfig(KubeconfigError::Admin(AdminError::Credentials(_))) => DATA_DIRECTORY,
            Failure::Kubeconfig(KubeconfigError::Admin(_)) => FAILED,
            Failure::Owner(_) => DATA_DIRECTORY,
            Failure::UnknownNode(_) | Failure::Certificate(CertificateError::Request(_)) => CLUSTER,
            Failure::Stats(_) | Failure::EndpointConfig(EndpointConfigError::Request(_)) => CLUSTER,
            Failure::Setup(SetupError::Invalid { .. }) => USAGE,
            Failure::Setup(SetupError::NotLocal { .. }) => ADDRESS,
            Failure::Setup(SetupError::Conflict { .. } | SetupError::Write { .. }) => CONFIGURATION,
            Failure::RestoreHost(_) | Failure::ManPages { .. } => FAILED,
            Failure::Token(_) => USAGE,
            Failure::Beside(LocalClientError::NoNode(_) | LocalClientError::Credentials(_))
            | Failure::Invite(InviteError::Beside(LocalClientError::NoNode(_) | LocalClientError::Credentials(_))) => {
                DATA_DIRECTORY
            }
            Failure::Status(StatusError::Problems(_)) => FAILED,
            Failure::Join(_) | Failure::Invite(_) | Failure::Beside(_) | Failure::Status(_) => CLUSTER,
            Failure::Apply(ApplyError::Refused { .. } | ApplyError::Request(_)) => CLUSTER,
            Failure::History(HistoryError::Request(_) | HistoryError::NotFound(_)) => CLUSTER,
            Failure::Differences => DIFFERENT,
            Failure::Import(ImportError::LeftOut(_)) => INCOMPLETE,
            Failure::Import(ImportError::Allow(_)) | Failure::Tenant(TenantError::NoEndpoints) => USAGE,
            Failure::Apply(_) | Failure::Rollout(_) | Failure::History(_) | Failure::Import(_) => FAILED,
            Failure::Expose(ExposeError::Yaml(_)) | Failure::Get(GetError::Yaml(_)) => FAILED,
            Failure::Tenant(TenantError::Yaml(_)) | Failure::Delete(DeleteError::File { .. }) => FAILED,
            Failure::Tenant(_) | Failure::Ban(_) | Failure::Pool(_) => CLUSTER,
            Failure::Edit(EditError::Request(_) | EditError::Refused { .. }) => CLUSTER,
            Failure::Edit(EditError::NotOne) | Failure::Expose(ExposeError::Usage(_)) => USAGE,
            Failure::Edit(_) | Failure::Certificate(_) => FAILED,
            Failure::Rebalance(RebalanceError::Request(_) | RebalanceError::NotRunning(_)) => CLUSTER,
            Failure::Switchover(SwitchoverError::Request(_) | SwitchoverError::Wait(_)) => CLUSTER,
            Failure::Rebalance(_) | Failure::Switchover(_) => FAILED,
            Failure::Selection(_) | Failure::Delete(DeleteError::NothingSelected) => USAGE,
            Failure::Expose(_) | Failure::Drain(_) | Failure::Get(_) | Failure::Delete(_) => CLUSTER,
            Failure::Sessions(SessionsError::Request { .. } | SessionsError::NotFound { .. }) => CLUSTER,
            Failure::Sessions(SessionsError::AmbiguousSelection) => USAGE,
            Failure::Sessions(SessionsError::Output(_)) => FAILED,
            Failure::Trace(TraceError::Output(_) | TraceError::Signals(_)) => FAILED,
            Failure::Trace(_) => CLUSTER,
            Failure::Demo(DemoError::Busy(_)) => ADDRESS,
            Failure::Demo(_) => FAILED,
        }
    }
}

fn login_code(error: &LoginError) -> u8 {
    match error {
        LoginError::Missing(_) | LoginError::NotHttps(_) | LoginError::WhichProvider(_) => USAGE,
        LoginError::File { .. } | LoginError::ForeignKubeconfig(_) | LoginError::Access(_) => CONFIGURATION,
        LoginError::Listen(_) => ADDRESS,
        LoginError::NoProvider | LoginError::NoClient(_) | LoginError::Rejected | LoginError::Request(_) => CLUSTER,
        LoginError::Timeout | LoginError::Provider(_) | LoginError::IdToken(_) | LoginError::Cache(_) => FAILED,
    }
}

fn run_code(kind: RunFailureKind) -> u8 {
    match kind {
        RunFailureKind::Configuration => CONFIGURATION,
        RunFailureKind::DataDirectory => DATA_DIRECTORY,
        RunFailureKind::Address => ADDRESS,
        RunFailureKind::Other => FAILED,
    }
}

/// Writes the failure to standard error and gives its code.
pub(super) fn report(failure: &Failure) -> ExitCode {
    let line = format!(
        "guideway: {}\n",
        guideway_system::text::terminal::lines(&failure.to_string())
    );
    let code = ExitCode::from(failure.code());
    match io::stderr().lock().write_all(line.as_bytes()) {
        // If standard error is closed, the exit code still reports the failure.
        Ok(()) | Err(_) => code,
    }
}

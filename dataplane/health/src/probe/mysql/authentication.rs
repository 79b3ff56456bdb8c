//! The client's side of one authentication plugin of MySQL or MariaDB.

use std::net::SocketAddr;

use mysql_common::auth::plugins::{AuthProc, ChallengeResponsePlugin, Context};
use mysql_common::packets::AuthPlugin;

use crate::probe::Failure;
use crate::probe::database::hashing;

pub(super) struct Authentication {
    /// `None` for a plugin that this client lacks, such as PAM's.
    plugin: Option<AuthProc>,
    facts: Facts,
}

struct Facts {
    nonce: Vec<u8>,
    password: Vec<u8>,
    uses_tls: bool,
}

impl Authentication {
    pub(super) fn new(plugin: &AuthPlugin<'_>, nonce: &[u8], password: &[u8], uses_tls: bool) -> Authentication {
        let (nonce, password) = (nonce.to_vec(), password.to_vec());
        let is_safe = uses_tls || *plugin != AuthPlugin::MysqlClearPassword;
        Authentication {
            plugin: AuthProc::init(plugin).ok().filter(|_| is_safe),
            facts: Facts {
                nonce,
                password,
                uses_tls,
            },
        }
    }

    /// The packet that answers a challenge, if it needs one. One that the plugin cannot answer gets an empty packet, and so a denial.
    pub(super) async fn reply(
        mut self,
        target: SocketAddr,
        challenge: &[u8],
    ) -> Result<(Authentication, Option<Vec<u8>>), Failure> {
        let challenge = challenge.to_vec();
        hashing(target, move || {
            let response = self
                .plugin
                .as_mut()
                .and_then(|plugin| plugin.run(&self.facts, &challenge).ok());
            let packet = response.map_or_else(|| Some(Vec::new()), |response| response.data().map(<[u8]>::to_vec));
            (self, packet)
        })
        .await
    }
}

impl Context for &Facts {
    fn pass(&self) -> &[u8] {
        &self.password
    }

    fn is_ipc_transport(&self) -> bool {
        false
    }

    fn is_tls_transport(&self) -> bool {
        self.uses_tls
    }

    fn scramble(&self) -> &[u8] {
        &self.nonce
    }

    fn server_key_pem(&self) -> Option<&[u8]> {
        None
    }
}

//! Encrypts Secrets on write and decrypts them on read.

use std::borrow::Cow;
use std::sync::Arc;

use guideway_resources::Object;
use guideway_resources::meta::Uid;
use guideway_resources::resource::Secret;
use guideway_resources::sealing::{self, Sealer, SealingError};
use guideway_state::command::Part;
use guideway_state::{Command, State};

use crate::context::Server;
use crate::http::status::Status;

impl Server {
    /// Decrypts an object if it is a Secret.
    pub(crate) fn decrypted<'a>(&self, object: &'a Object) -> Result<Cow<'a, Object>, Status> {
        decrypted(self.cluster.sealer(), object)
    }

    /// Decrypts a deleted object. An undecryptable Secret can still be deleted, and is returned without its data.
    pub(crate) fn decrypted_or_redacted(&self, object: Object) -> Object {
        match (self.decrypted(&object), &object) {
            (Ok(plaintext), _) => plaintext.into_owned(),
            (Err(_logged), Object::Secret(secret)) => {
                let mut secret = Secret::clone(secret);
                secret.sealed = None;
                Object::Secret(Arc::new(secret))
            }
            (Err(_logged), _) => object,
        }
    }

    /// Encrypts a command's Secret. `state` must be at least as new as the one that the writer read.
    pub(crate) fn encrypted(&self, command: Command, state: &State) -> Result<Command, Status> {
        Ok(match command {
            Command::Create { object, uid } => Command::Create {
                object: self.encrypted_object(object, &uid, state)?,
                uid,
            },
            Command::Replace {
                object,
                part: Part::Main,
                expected,
                uid: Some(uid),
            } => Command::Replace {
                object: self.encrypted_object(object, &uid, state)?,
                part: Part::Main,
                expected,
                uid: Some(uid),
            },
            Command::Replace {
                object: Object::Secret(_),
                part: Part::Main,
                uid: None,
                ..
            } => return Err(Status::internal("cannot encrypt a Secret that has no UID")),
            other => other,
        })
    }

    fn encrypted_object(&self, object: Object, uid: &Uid, state: &State) -> Result<Object, Status> {
        let key = object.key();
        let Object::Secret(secret) = object else {
            return Ok(object);
        };
        let stored = match state.get(&key) {
            Some(Object::Secret(stored)) => Some(stored.as_ref()),
            _ => None,
        };
        let sealed = sealing::seal(Arc::unwrap_or_clone(secret), uid, stored, self.cluster.sealer());
        let sealed = sealed.map_err(|error| encryption_error(&error))?;
        Ok(Object::Secret(Arc::new(sealed)))
    }
}

/// Decrypts an object if it is a Secret.
pub(crate) fn decrypted<'a>(sealer: &dyn Sealer, object: &'a Object) -> Result<Cow<'a, Object>, Status> {
    match object {
        Object::Secret(secret) if secret.sealed.is_some() => {
            let plaintext = sealing::open(secret, sealer);
            let plaintext = plaintext.map_err(|error| encryption_error(&error))?;
            Ok(Cow::Owned(Object::Secret(Arc::new(plaintext))))
        }
        _ => Ok(Cow::Borrowed(object)),
    }
}

fn encryption_error(error: &SealingError) -> Status {
    tracing::error!(%error, "failed to encrypt or decrypt a Secret");
    Status::internal(format!(
        "{error}; compare identity/sealing.key in the data directory of this node with that of another member"
    ))
}

//! Keeps the last good version of a Secret or ConfigMap that an update makes unusable while it is in use.
//!
//! Each [`Content`] has its own, so that a damaged CRL does not hold back the CA bundle beside it. A version is kept until
//! the object is corrected or deleted, even without users, so that a rollback of a deleted Gateway serves again. It
//! changes only together with its object, which therefore also triggers status and plans.

use std::sync::Arc;

use guideway_plan::Explanation;
use guideway_resources::certificate::{Content, Unusable};
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{Blob, Secret};
use guideway_status::inputs::{self, Input};
use guideway_status::up_to_date;
use guideway_status::view::StateView;

use super::State;

impl State {
    /// The Secrets and ConfigMaps whose last good version is in use, once each and in key order. The message has the
    /// cause and the remedy, and does not name the object.
    pub(crate) fn ignored_updates(&self) -> Vec<(ObjectKey, Explanation)> {
        let mut updates: Vec<(ObjectKey, Explanation)> = Vec::new();
        for input in self.last_good.keys().filter(|input| inputs::is_used(self, input)) {
            let Some(message) = up_to_date::ignored_update(self, input) else {
                continue;
            };
            match updates.last_mut() {
                Some((key, first)) if *key == input.0 => first.cause += &format!("; {}", message.cause),
                _ => updates.push((input.0.clone(), message)),
            }
        }
        updates
    }

    /// The version of a Secret whose certificate is served: the last good one, or else the current one.
    pub fn certificate_in_force(&self, key: &ObjectKey) -> Option<&Secret> {
        self.in_force(key, Content::Certificate)
            .and_then(as_secret)
            .map(Arc::as_ref)
    }

    /// The last good versions of Secrets, which a key rotation must re-encrypt.
    pub fn last_good_secrets(&self) -> impl Iterator<Item = &Arc<Secret>> {
        self.last_good.values().filter_map(as_secret)
    }

    /// Keeps or drops the last good versions of an object that was written or deleted.
    pub(super) fn update_last_good(&mut self, key: &ObjectKey, before: Option<&Object>, now: Option<&Object>) {
        if !matches!(key.kind, Kind::Secret | Kind::ConfigMap) {
            return;
        }
        let update = before
            .zip(now)
            .filter(|(before, now)| before.meta().uid == now.meta().uid);
        for content in Content::ALL {
            let input = (key.clone(), *content);
            match update
                .and_then(|(before, now)| self.fallback(&input, before, now))
                .cloned()
            {
                Some(version) => self.last_good.insert(input, version),
                None => self.last_good.remove(&input),
            };
        }
    }

    /// Replaces the ciphertext of a last good version, if it is still kept.
    pub(super) fn reseal_last_good(&mut self, key: &ObjectKey, version: u64, envelope: &Blob) {
        for content in Content::ALL {
            if let Some(Object::Secret(secret)) = self.last_good.get_mut(&(key.clone(), *content))
                && secret.metadata.resource_version == version
                && let Some(sealed) = &mut Arc::make_mut(secret).sealed
            {
                sealed.envelope = envelope.clone();
            }
        }
    }

    /// Warnings for writing a Secret or ConfigMap that its users, stored or in the same write, cannot use.
    pub(super) fn unusable_input_warnings(&self, object: &Object, together: &[&Object]) -> Vec<String> {
        let key = object.key();
        let warning = |content: &Content| {
            let (input, problem) = ((key.clone(), *content), content.check(object, self.level).err()?);
            let is_user = |other: &&Object| inputs::of_object(self, other).contains(&input);
            if !inputs::is_used(self, &input) && !together.iter().any(is_user) {
                return None;
            }
            Some(
                match self.get(&key).and_then(|stored| self.fallback(&input, stored, object)) {
                    Some(_) => format!("{key}: {}", up_to_date::message(object, *content, &problem)),
                    None => format!(
                        "{key}: the {content} is unusable, so TLS handshakes that need it fail: {problem}; write a valid one"
                    ),
                },
            )
        };
        Content::ALL.iter().filter_map(warning).collect()
    }

    /// The version that stays in force when `update` replaces `stored`; `None` if the update takes effect.
    fn fallback<'a>(&'a self, input: &Input, stored: &'a Object, update: &Object) -> Option<&'a Object> {
        let (kept, content) = (self.last_good.get(input), input.1);
        if self.level < level::LAST_GOOD || (kept.is_none() && !inputs::is_used(self, input)) {
            return None;
        }
        match content.check(update, self.level) {
            Ok(()) | Err(Unusable::NoCa) => None,
            Err(Unusable::Invalid(_)) => kept.or_else(|| content.check(stored, self.level).is_ok().then_some(stored)),
        }
    }
}

fn as_secret(object: &Object) -> Option<&Arc<Secret>> {
    match object {
        Object::Secret(secret) => Some(secret),
        _ => None,
    }
}

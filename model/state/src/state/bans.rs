//! Admits Bans, and compiles those that are in force.

use guideway_plan::ban::BanTable;
use guideway_resources::kind::Kind;
use guideway_resources::meta::Timestamp;
use guideway_resources::object::Object;
use guideway_resources::resource::Ban;
use guideway_resources::validation::{Cause, CauseReason};

use super::State;
use crate::outcome::Refusal;

impl State {
    /// Every Ban, by name, including those that have expired and are not deleted yet.
    pub fn bans(&self) -> impl Iterator<Item = &Ban> {
        self.list(Kind::Ban, None, None).filter_map(|object| match object {
            Object::Ban(ban) => Some(&**ban),
            _ => None,
        })
    }

    /// Compiles the Bans that `select` accepts.
    pub fn ban_table(&self, select: impl Fn(&Ban) -> bool) -> BanTable {
        let sets = self.list(Kind::ListenerSet, None, None);
        let sets = sets.filter_map(|object| match object {
            Object::ListenerSet(set) => Some(&**set),
            _ => None,
        });
        BanTable::new(self.bans().filter(|ban| select(ban)), sets)
    }

    /// Checks a create (`stored` is `None`) or a replace.
    pub(super) fn admit_ban(&self, object: &Object, stored: Option<&Object>) -> Result<(), Refusal> {
        let Object::Ban(ban) = object else { return Ok(()) };
        let keeps_end = matches!(stored, Some(Object::Ban(old)) if old.spec.until == ban.spec.until);
        if let Some(until) = ban.spec.until.filter(|_| !keeps_end && ban.has_expired(self.time)) {
            let now = Timestamp::from(self.time);
            let cause = Cause {
                field: "spec.until".to_owned(),
                reason: CauseReason::FieldValueInvalid,
                message: format!(
                    "\"{until}\": must be after the cluster's time, {now}; set a later time, or delete the Ban to end it"
                ),
            };
            return Err(Refusal::Invalid {
                key: object.key(),
                causes: vec![cause],
            });
        }
        let others = self.bans().filter(|other| other.metadata.name != ban.metadata.name);
        let (objects, entries) = others.fold((1, ban.entries()), |(objects, entries), other| {
            (objects + 1, entries + other.entries())
        });
        let message = if objects > Ban::MAX_OBJECTS {
            format!(
                "a cluster may have at most {} Bans; delete some, or list several addresses in the spec.cidrs of one",
                Ban::MAX_OBJECTS
            )
        } else if entries > Ban::MAX_ENTRIES {
            format!(
                "spec.cidrs: all Bans together would have {entries} entries, one for each CIDR and Gateway, and may have at most {}; \
                 delete some, or use shorter prefixes",
                Ban::MAX_ENTRIES
            )
        } else {
            return Ok(());
        };
        Err(Refusal::Forbidden {
            key: object.key(),
            message,
        })
    }
}

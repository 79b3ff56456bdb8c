//! Names the services whose parts differ from them. At level 12, a label on a part kept the deadline of a change from restoring that part.
//! So a service can show an ACL that is not in force.

use guideway_resources::{Kind, Object, level};
use guideway_state::State;
use guideway_state::level_changes::LevelChange;

/// The changes for these services, if raising the cluster to `level` makes their parts read-only. It expands every service.
pub(super) fn changes(state: &State, level: u32) -> Vec<LevelChange> {
    if !(state.level() + 1..=level).contains(&level::READ_ONLY_PARTS) {
        return Vec::new();
    }
    let change = |object: &Object| {
        let Object::ExposedService(service) = object else {
            return None;
        };
        let key = object.key();
        let mismatch = guideway_expose::mismatch(service, &state.parts_of(&key))?;
        Some(LevelChange {
            object: key.to_string(),
            change: format!(
                "its parts do not do what it says ({mismatch}), and follow it at its next write, such as `guideway expose {} -n {}`",
                key.name, key.namespace
            ),
            remedy: "write the setting of that part into the service".to_owned(),
        })
    };
    state
        .list(Kind::ExposedService, None, None)
        .filter_map(change)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use guideway_resources::name::Name;
    use guideway_state::{Command, Proposal};

    use super::*;
    use crate::backup::Backup;

    #[test]
    fn only_a_service_that_lacks_its_acl_is_named() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../chaos-tests/released/0.7.0/cluster.backup");
        let mut state = Backup::read(&path).expect("a backup").state;
        assert_eq!(changes(&state, level::READ_ONLY_PARTS), []);
        let command = Command::Delete {
            key: Name::new("red", "admin").key(Kind::ClientTrafficPolicy),
            expected: None,
            uid: None,
        };
        let time = state.time();
        state.apply(Proposal { time, command });
        let named = Vec::from_iter(
            changes(&state, level::READ_ONLY_PARTS)
                .into_iter()
                .map(|change| change.object),
        );
        assert_eq!(named, ["ExposedService red/admin"]);
    }
}

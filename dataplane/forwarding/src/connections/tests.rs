use super::*;

const ADDRESS: [u8; 4] = [192, 0, 2, 100];

fn list() -> List {
    List {
        floating: [ADDRESS.into()].into(),
        ..List::default()
    }
}

fn change(number: u32, is_open: bool) -> ProxiedConnection {
    let listener = ListenerName {
        namespace: "default".into(),
        gateway: "edge".into(),
        listener: "tls".into(),
    };
    ProxiedConnection {
        client: (number.to_be_bytes(), 4000).into(),
        local: (ADDRESS, 443).into(),
        listener: Arc::new(listener),
        route: ["default/even", "default/odd"][number as usize % 2].into(),
        is_open,
    }
}

/// Returns whether there is more.
fn pull(list: &List, replica: &mut Replica) -> bool {
    let update = list.read(replica.cursor);
    let has_more = update.has_more;
    replica.apply(update);
    has_more
}

#[track_caller]
fn assert_converges(list: &List, replica: &mut Replica) {
    while pull(list, replica) {}
    assert!(replica.open.iter().eq(list.open.keys()));
}

#[test]
fn replica_follows_changes_during_its_snapshot_and_after_a_gap() {
    let (mut list, mut replica) = (list(), Replica::default());
    (0..10_000).for_each(|number| list.apply(&change(number, true)));
    assert!(pull(&list, &mut replica));
    (0..10_000)
        .step_by(3)
        .for_each(|number| list.apply(&change(number, false)));
    (10_000..15_000).for_each(|number| list.apply(&change(number, true)));
    assert_converges(&list, &mut replica);

    list.apply(&change(1, false));
    list.trim(LOG_AGE);
    list.trim(2 * LOG_AGE);
    assert!(list.read(replica.cursor).is_new);
    assert_converges(&list, &mut replica);
    assert!(list.read(replica.cursor).changes.is_empty());
}

#[test]
fn only_floating_addresses_are_listed_and_counted() {
    let mut list = list();
    (0..5).for_each(|number| list.apply(&change(number, true)));
    list.apply(&change(0, true));
    list.apply(&change(3, false));
    let local = ([192, 0, 2, 1], 443).into();
    list.apply(&ProxiedConnection {
        local,
        ..change(7, true)
    });
    assert_eq!(Vec::from_iter(list.counts().into_values()), [3, 1]);
}

#[test]
fn connections_of_the_previous_process_last_as_long_as_it_does() {
    let (mut old, mut new, mut replica) = (list(), list(), Replica::default());
    (0..3).for_each(|number| old.apply(&change(number, true)));
    new.apply(&change(0, true));
    new.import(&old.export());
    new.apply(&change(1, true));
    assert_converges(&new, &mut replica);
    assert_eq!(replica.open.len(), 3);
    new.forget_inherited();
    assert_converges(&new, &mut replica);
    assert_eq!(replica.open.len(), 2);
}

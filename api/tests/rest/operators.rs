//! Several users make random requests, one at a time and in racing pairs, and a model judges what clients reach after each.
//!
//! | module | job |
//! |---|---|
//! | `campaign` | runs seeds, and shrinks and reports their failures |
//! | `run` | plays the steps of one seed |
//! | `generator`, `edits` | draw the requests, and the fields of services |
//! | `cluster`, `snapshot`, `export` | the real API and state machine, and what is read from them |
//! | `model`, `plan` | two answers to the question in `reach`: from the services' JSON, and from the compiled plan |
//! | `invariants`, `promises` | judge a step, and remember what earlier answers have promised |
//! | `settings` | separate tests of the settings in force, with policies, Drains and Bans beside the services |
//!
//! docs/development/correctness.md has the environment variables.

mod campaign;
mod cluster;
mod edits;
mod export;
mod generator;
mod invariants;
mod model;
mod plan;
mod promises;
mod random;
mod reach;
mod request;
mod run;
mod settings;
mod snapshot;
mod spec;

use std::collections::BTreeSet;

use serde_json::{Value, json};

use self::campaign::Campaign;
use self::random::Random;

#[tokio::test]
async fn clients_reach_what_the_operators_asked_for() {
    Campaign::from_environment().run().await;
}

#[test]
fn the_generator_covers_every_field_of_a_service() {
    let documents: Value = serde_json::from_str(&guideway_api::openapi_documents()).expect("JSON");
    let schemas = documents["apis/guideway.dev/v1alpha1"]["components"]["schemas"].as_object();
    let mut schemas = schemas.expect("the schemas").iter();
    let found = schemas.find(|(name, _)| name.ends_with("ExposedServiceSpec"));
    let (_, schema) = found.expect("the schema of a service");
    let mut missing = BTreeSet::new();
    for (field, schema) in spec::entries(&schema["properties"]) {
        missing.insert(field.clone());
        for (setting, _) in spec::entries(&schema["properties"]) {
            missing.insert(format!("{field}.{setting}"));
        }
    }
    assert!(missing.contains("clientPolicy.authorization"), "{missing:?}");

    let service = json!({"endpoints": ["10.1.0.1", "10.1.0.2"]});
    let directives = (0..100).map(|seed| edits::directive(&mut Random::new(seed, 0), "shop", &service));
    for edit in edits::all("shop").chain(directives) {
        missing.retain(|path| spec::get(&edit, path).is_null());
    }
    assert!(missing.is_empty(), "add {missing:?} to operators/edits/table.rs");
}

//! The names of parts whose usual names another service has.
//!
//! The route for port 8202 of `web` is named `web-8202`, and so is the first route of a service `web-8202`. The part that comes second
//! gets its service's name after a dot, which no service's name can contain. The annotation [`QUALIFIED_PARTS`] lists such parts, so that
//! the parts depend on nothing but their service.

use guideway_resources::meta::ObjectMeta;
use guideway_resources::{Kind, parts};

use crate::service::Service;

/// The annotation with the kind and the usual name of each such part, as in `TCPRoute/web-8202`, separated by commas.
pub const QUALIFIED_PARTS: &str = "guideway.dev/qualified-parts";

/// Gives the part with this kind and usual name its qualified name. Returns whether a part of that kind has one.
pub fn qualify_part(service: &mut ObjectMeta, kind: Kind, usual_name: &str) -> bool {
    if !parts::can_be_named(&service.name, kind, &parts::qualified_name(&service.name, usual_name)) {
        return false;
    }
    let entries = service.annotations.entry(QUALIFIED_PARTS.to_owned()).or_default();
    if !entries.is_empty() {
        entries.push(',');
    }
    entries.push_str(&entry(kind, usual_name));
    true
}

/// Lets the parts of a changed service keep their names.
pub fn keep_qualified_parts(changed: &mut ObjectMeta, stored: &ObjectMeta) {
    if let Some(entries) = stored.annotations.get(QUALIFIED_PARTS) {
        changed.annotations.insert(QUALIFIED_PARTS.to_owned(), entries.clone());
    }
}

fn entry(kind: Kind, usual_name: &str) -> String {
    format!("{}/{usual_name}", kind.info().name)
}

impl Service<'_> {
    pub(crate) fn name_of_part(&self, kind: Kind, usual_name: &str) -> String {
        let Some(entries) = self.annotations.get(QUALIFIED_PARTS) else {
            return usual_name.to_owned();
        };
        let qualified = parts::qualified_name(self.name, usual_name);
        let is_listed = entries.split(',').any(|listed| listed == entry(kind, usual_name));
        match is_listed && parts::can_be_named(self.name, kind, &qualified) {
            true => qualified,
            false => usual_name.to_owned(),
        }
    }
}

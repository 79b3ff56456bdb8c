//! Query parameters of list, watch and write requests, read once into types.

use std::ops::RangeInclusive;
use std::time::Duration;

use axum::extract::Query;
use axum::http::header::USER_AGENT;
use axum::http::{HeaderMap, Uri};
use guideway_expose::Naming;
use guideway_resources::duration;
use guideway_resources::meta::ObjectMeta;
use guideway_resources::object::FieldValidation;
use serde_json::Value;

use crate::catalog::selector::Selector;
use crate::http::status::Status;

const CONFIRM_WITHIN: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(24 * 3600);

/// A request's query parameters. The first value of a repeated name wins.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Parameters(Vec<(String, String)>);

/// Parameters that select objects, as opposed to controlling their delivery.
const SELECTION_PARAMETERS: [&str; 14] = [
    "fieldSelector",
    "labelSelector",
    "limit",
    "continue",
    "sortBy",
    "groupBy",
    "rankBy",
    "acrossNamespaces",
    "clientCIDR",
    "minAge",
    "maxAge",
    "minIdle",
    "maxIdle",
    "minBytes",
];

/// The consistency that a read requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// Includes every write acknowledged before the read.
    Linearizable,
    /// Whatever this node has applied (`resourceVersion=0`).
    Local,
    /// At least this version.
    NotOlderThan(u64),
    /// Exactly this version (lists only).
    Exact(u64),
}

/// Parameters of a list request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ListParameters {
    pub(crate) freshness: Freshness,
    pub(crate) selector: Selector,
    /// Page size; `None` for no limit.
    pub(crate) limit: Option<usize>,
    /// The token from the previous page.
    pub(crate) continue_token: Option<String>,
    /// `omitParts`
    pub(crate) omits_parts: bool,
}

/// Parameters of a watch request.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct WatchParameters {
    pub(crate) start: WatchStart,
    pub(crate) selector: Selector,
    /// `allowWatchBookmarks`
    pub(crate) bookmarks: bool,
    /// `timeoutSeconds`
    pub(crate) timeout: Option<Duration>,
}

/// Where a watch starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WatchStart {
    /// Starts with an `ADDED` event for each existing object, followed by an end bookmark if `mark_end` is set.
    Objects {
        freshness: Freshness,
        /// `sendInitialEvents=true`.
        mark_end: bool,
    },
    /// Starts with the first change after a state.
    ChangesAfter(Freshness),
}

/// Parameters of a write request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WriteParameters {
    /// Evaluate the write without persisting it.
    pub(crate) dry_run: bool,
    /// Handling of unknown and duplicate fields.
    pub(crate) fields: FieldValidation,
    /// The manager name: `fieldManager`, or the program in `User-Agent`.
    pub(crate) writer: String,
    /// `fieldManager`, if it was given; an apply needs it.
    pub(crate) field_manager: Option<String>,
    /// Whether an apply takes fields from other managers.
    pub(crate) force: bool,
    /// The parameters that only an ExposedService takes.
    pub(crate) service: ServiceOptions,
}

/// The options of a write to an ExposedService.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServiceOptions {
    /// `confirmWithin`
    pub(crate) confirm_within_ms: Option<u64>,
    /// `nameFlags`
    pub(crate) naming: Naming,
    /// Whether a delete leaves the parts as plain objects.
    pub(crate) orphans: bool,
    /// `ignoreProblems`
    pub(crate) ignores_problems: bool,
    /// Whether `fieldManager` is one of kubectl's.
    pub(crate) is_of_kubectl: bool,
}

/// Parses `confirmWithin` into milliseconds.
pub(crate) fn confirm_within_ms(value: &Value) -> Result<Option<u64>, String> {
    if value.is_null() {
        return Ok(None);
    }
    match value.as_str().and_then(duration::parse) {
        Some(within) if CONFIRM_WITHIN.contains(&within) => Ok(u64::try_from(within.as_millis()).ok()),
        _ => Err(format!("{value}: must be a duration from 1s to 24h, such as \"2m\"")),
    }
}

impl Parameters {
    /// Splits and decodes the query.
    pub(crate) fn of(uri: &Uri) -> Result<Parameters, Status> {
        Query::<Vec<(String, String)>>::try_from_uri(uri)
            .map(|Query(pairs)| Parameters(pairs))
            .map_err(|error| Status::bad_request(format!("invalid query string: {error}")))
    }

    /// The first value of a parameter; empty counts as absent.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.0.iter().find(|(found, _)| found == name)?;
        Some(value.as_str()).filter(|value| !value.is_empty())
    }

    /// Every name and value, in the order of the query.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Whether a parameter is present, even without a value, such as `?verbose`.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(found, _)| found == name)
    }

    /// The selection parameters in canonical order, with `resourceVersion=0` for a local read.
    pub(crate) fn for_polling(&self) -> Parameters {
        // Use the first value of each, because that is the one that was authorized.
        let given = SELECTION_PARAMETERS.map(|name| (name, self.get(name)));
        let given = given.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let pairs = given.chain([("resourceVersion", "0")]);
        Parameters(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    /// Whether the request is a watch.
    pub(crate) fn wants_watch(&self) -> Result<bool, Status> {
        self.flag("watch")
    }

    /// Freshness of a read of one object.
    pub(crate) fn freshness(&self) -> Result<Freshness, Status> {
        Ok(match self.number::<u64>("resourceVersion")? {
            None => Freshness::Linearizable,
            Some(0) => Freshness::Local,
            Some(version) => Freshness::NotOlderThan(version),
        })
    }

    /// Parameters of a list.
    pub(crate) fn list(&self) -> Result<ListParameters, Status> {
        let continue_token = self.get("continue").map(str::to_owned);
        let limit = self.limit()?;
        let freshness = match (self.freshness()?, self.get("resourceVersionMatch")) {
            (_, Some(_)) if continue_token.is_some() => {
                return Err(Status::bad_request(
                    "resourceVersionMatch is forbidden with continue: the token fixes the version",
                ));
            }
            (Freshness::NotOlderThan(_), None) if continue_token.is_some() => {
                return Err(Status::bad_request(
                    "resourceVersion is forbidden with continue: the token fixes the version",
                ));
            }
            (freshness, None) => freshness,
            (Freshness::Linearizable, Some(_)) => {
                return Err(Status::bad_request(
                    "resourceVersionMatch is forbidden unless resourceVersion is given",
                ));
            }
            (Freshness::NotOlderThan(version), Some("Exact")) => Freshness::Exact(version),
            (_, Some("Exact")) => {
                return Err(Status::bad_request(
                    "resourceVersionMatch=Exact is forbidden for resourceVersion=0",
                ));
            }
            (freshness, Some("NotOlderThan")) => freshness,
            (_, Some(other)) => {
                return Err(Status::bad_request(format!(
                    "resourceVersionMatch={other}: supported values are Exact and NotOlderThan"
                )));
            }
        };
        Ok(ListParameters {
            freshness,
            selector: self.selector()?,
            limit,
            continue_token,
            omits_parts: self.flag("omitParts")?,
        })
    }

    /// Parameters of a watch.
    pub(crate) fn watch(&self) -> Result<WatchParameters, Status> {
        let freshness = self.freshness()?;
        let bookmarks = self.bookmarks()?;
        Ok(WatchParameters {
            start: self.watch_start(freshness, bookmarks)?,
            selector: self.selector()?,
            bookmarks,
            timeout: self.watch_timeout()?,
        })
    }

    /// `allowWatchBookmarks`
    pub(crate) fn bookmarks(&self) -> Result<bool, Status> {
        self.flag("allowWatchBookmarks")
    }

    /// `timeoutSeconds`
    pub(crate) fn watch_timeout(&self) -> Result<Option<Duration>, Status> {
        Ok(self.number("timeoutSeconds")?.map(Duration::from_secs))
    }

    /// Determines a watch's start from its parsed `resourceVersion`.
    pub(crate) fn watch_start(&self, freshness: Freshness, bookmarks: bool) -> Result<WatchStart, Status> {
        let initial = self
            .get("sendInitialEvents")
            .map(|_| self.flag("sendInitialEvents"))
            .transpose()?;
        let matching = self.get("resourceVersionMatch");
        if let Some(other) = matching.filter(|value| *value != "NotOlderThan" || initial.is_none()) {
            return Err(Status::bad_request(format!(
                "resourceVersionMatch={other}: a watch supports only NotOlderThan, together with sendInitialEvents"
            )));
        }
        if initial.is_some() && matching.is_none() {
            return Err(Status::bad_request(
                "sendInitialEvents needs resourceVersionMatch=NotOlderThan",
            ));
        }
        Ok(match (initial, freshness) {
            (Some(true), freshness) => WatchStart::Objects {
                freshness,
                mark_end: bookmarks,
            },
            (Some(false), freshness) | (None, freshness @ Freshness::NotOlderThan(_)) => {
                WatchStart::ChangesAfter(freshness)
            }
            (None, freshness) => WatchStart::Objects {
                freshness,
                mark_end: false,
            },
        })
    }

    /// Parameters of a write.
    pub(crate) fn write(&self, headers: &HeaderMap) -> Result<WriteParameters, Status> {
        let fields = match self.get("fieldValidation") {
            None | Some("Warn") => FieldValidation::Warn,
            Some("Strict") => FieldValidation::Strict,
            Some("Ignore") => FieldValidation::Ignore,
            Some(other) => {
                return Err(Status::bad_request(format!(
                    "fieldValidation={other}: supported values are Strict, Warn and Ignore"
                )));
            }
        };
        Ok(WriteParameters {
            dry_run: self.dry_run()?,
            fields,
            writer: writer(self, headers)?,
            field_manager: field_manager(self)?,
            force: self.flag("force")?,
            service: self.service_options()?,
        })
    }

    /// The options of a write to an ExposedService. Other kinds refuse their parameters.
    pub(crate) fn service_options(&self) -> Result<ServiceOptions, Status> {
        let within = confirm_within_ms(&Value::from(self.get("confirmWithin")));
        Ok(ServiceOptions {
            confirm_within_ms: within.map_err(|rule| Status::bad_request(format!("confirmWithin: {rule}")))?,
            naming: match self.flag("nameFlags")? {
                true => Naming::Flags,
                false => Naming::Fields,
            },
            orphans: false,
            ignores_problems: self.flag("ignoreProblems")?,
            is_of_kubectl: self.get("fieldManager").is_some_and(|name| name.starts_with("kubectl")),
        })
    }

    /// `dryRun`
    pub(crate) fn dry_run(&self) -> Result<bool, Status> {
        match self.get("dryRun") {
            None => Ok(false),
            Some("All") => Ok(true),
            Some(other) => Err(Status::bad_request(format!(
                "dryRun={other}: the only supported value is All"
            ))),
        }
    }

    /// `labelSelector` and `fieldSelector`.
    pub(crate) fn selector(&self) -> Result<Selector, Status> {
        Selector::parse(
            self.get("labelSelector").unwrap_or_default(),
            self.get("fieldSelector").unwrap_or_default(),
        )
        .map_err(|error| Status::bad_request(error.to_string()))
    }

    /// `limit`, where 0 means unlimited.
    pub(crate) fn limit(&self) -> Result<Option<usize>, Status> {
        Ok(self.number::<usize>("limit")?.filter(|limit| *limit > 0))
    }

    /// Whether `labelSelector` selects objects that have no labels.
    pub(crate) fn selects_unlabelled(&self) -> Result<bool, Status> {
        let selector = Selector::parse(self.get("labelSelector").unwrap_or_default(), "");
        let selector = selector.map_err(|error| Status::bad_request(error.to_string()))?;
        Ok(selector.matches(&ObjectMeta::default()))
    }

    pub(crate) fn flag(&self, name: &str) -> Result<bool, Status> {
        match self
            .0
            .iter()
            .find(|(found, _)| found == name)
            .map(|(_, value)| value.as_str())
        {
            None | Some("0" | "false" | "False") => Ok(false),
            Some("" | "1" | "true" | "True") => Ok(true),
            Some(other) => Err(Status::bad_request(format!("{name}={other}: must be true or false"))),
        }
    }

    pub(crate) fn number<T: std::str::FromStr>(&self, name: &str) -> Result<Option<T>, Status> {
        self.get(name)
            .map(|text| {
                text.parse()
                    .map_err(|_| Status::bad_request(format!("{name}={text}: must be a non-negative integer")))
            })
            .transpose()
    }
}

/// Longest name of a manager, in characters.
pub(crate) const MAX_MANAGER_CHARS: usize = 128;

/// The default manager name.
pub(crate) const UNNAMED: &str = "unknown";

/// The validated `fieldManager`, if present.
pub(crate) fn field_manager(parameters: &Parameters) -> Result<Option<String>, Status> {
    let Some(name) = parameters.get("fieldManager") else {
        return Ok(None);
    };
    if name.chars().count() > MAX_MANAGER_CHARS || name.chars().any(char::is_control) {
        return Err(Status::bad_request(format!(
            "fieldManager: must have at most {MAX_MANAGER_CHARS} characters and no control characters"
        )));
    }
    Ok(Some(name.to_owned()))
}

/// `fieldManager`, or the program in `User-Agent`.
pub(crate) fn writer(parameters: &Parameters, headers: &HeaderMap) -> Result<String, Status> {
    if let Some(name) = field_manager(parameters)? {
        return Ok(name);
    }
    let agent = headers
        .get(USER_AGENT)
        .map(|agent| String::from_utf8_lossy(agent.as_bytes()));
    let agent = agent.unwrap_or_default();
    let program = agent.split('/').next().unwrap_or_default().chars();
    let name: String = program
        .filter(|character| !character.is_control())
        .take(MAX_MANAGER_CHARS)
        .collect();
    Ok(if name.is_empty() { UNNAMED.to_owned() } else { name })
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn parameters(query: &str) -> Parameters {
        Parameters::of(&format!("/x?{query}").parse().expect("URI")).expect("query")
    }

    #[test]
    fn parses_list_freshness() {
        let table = [
            ("", Ok(Freshness::Linearizable)),
            ("resourceVersion=", Ok(Freshness::Linearizable)),
            ("resourceVersion=0", Ok(Freshness::Local)),
            ("resourceVersion=7", Ok(Freshness::NotOlderThan(7))),
            (
                "resourceVersion=7&resourceVersionMatch=NotOlderThan",
                Ok(Freshness::NotOlderThan(7)),
            ),
            ("resourceVersion=7&resourceVersionMatch=Exact", Ok(Freshness::Exact(7))),
            (
                "resourceVersion=0&resourceVersionMatch=Exact",
                Err("forbidden for resourceVersion=0"),
            ),
            ("resourceVersionMatch=Exact", Err("unless resourceVersion is given")),
            (
                "resourceVersion=7&resourceVersionMatch=Newest",
                Err("supported values are Exact"),
            ),
            ("resourceVersion=7&continue=x", Err("forbidden with continue")),
            ("resourceVersion=-1", Err("must be a non-negative integer")),
            ("limit=ten", Err("limit=ten: must be a non-negative integer")),
        ];
        for (query, expected) in table {
            match (parameters(query).list(), expected) {
                (Ok(list), Ok(expected)) => assert_eq!(list.freshness, expected, "{query}"),
                (Err(status), Err(part)) => assert!(status.message().contains(part), "{query}: {status:?}"),
                (found, _) => panic!("{query}: {found:?}"),
            }
        }
    }

    #[test]
    fn parses_watch_start() {
        let objects = |freshness, mark_end| WatchStart::Objects { freshness, mark_end };
        let table = [
            ("watch=1", objects(Freshness::Linearizable, false)),
            ("watch=true&resourceVersion=0", objects(Freshness::Local, false)),
            (
                "watch=true&resourceVersion=5",
                WatchStart::ChangesAfter(Freshness::NotOlderThan(5)),
            ),
            (
                "watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true",
                objects(Freshness::Linearizable, true),
            ),
            (
                "watch=true&sendInitialEvents=false&resourceVersionMatch=NotOlderThan",
                WatchStart::ChangesAfter(Freshness::Linearizable),
            ),
        ];
        for (query, expected) in table {
            assert_eq!(parameters(query).watch().expect(query).start, expected, "{query}");
        }
        for query in [
            "sendInitialEvents=true",
            "resourceVersionMatch=NotOlderThan",
            "sendInitialEvents=true&resourceVersionMatch=Exact",
            "allowWatchBookmarks=maybe",
            "timeoutSeconds=soon",
        ] {
            assert!(parameters(query).watch().is_err(), "{query}");
        }
    }

    #[test]
    fn parses_write_parameters() {
        let mut headers = HeaderMap::new();
        let write = |query: &str| parameters(query).write(&headers);
        let strict = write("dryRun=All&fieldValidation=Strict&fieldManager=ci&force=true").expect("valid");
        assert!(strict.dry_run && strict.force);
        assert_eq!(strict.fields, FieldValidation::Strict);
        assert_eq!(
            (strict.writer.as_str(), strict.field_manager.as_deref()),
            ("ci", Some("ci"))
        );
        let default = write("").expect("valid");
        assert!(!default.dry_run && !default.force);
        assert_eq!(default.fields, FieldValidation::Warn);
        assert_eq!((default.writer.as_str(), default.field_manager), ("unknown", None));
        assert!(write("dryRun=Some").is_err());
        assert!(write("fieldValidation=Loose").is_err());
        assert!(write(&format!("fieldManager={}", "x".repeat(129))).is_err());
        headers.insert("user-agent", HeaderValue::from_static("kubectl/v1.32 (linux)"));
        let named = parameters("").write(&headers).expect("valid");
        assert_eq!(named.writer, "kubectl");
    }
}

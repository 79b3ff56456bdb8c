//! The `continue` token: the previous page's version and last key. It is self-contained, so it is valid on any node.

use guideway_resources::{Kind, ObjectKey};

use crate::http::status::Status;

/// Where the next page starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PageToken {
    /// The list's initial version. `None` continues at the current one.
    pub(crate) version: Option<u64>,
    /// Namespace of the last returned object.
    pub(crate) namespace: String,
    /// Its name.
    pub(crate) name: String,
}

const FORMAT: &str = "1";
const PRESENT: &str = "now";

impl PageToken {
    /// Encodes the token. The name comes last because, unlike a namespace, it may contain dots.
    pub(crate) fn encode(&self) -> String {
        let version = self.version.map_or(PRESENT.to_owned(), |version| version.to_string());
        format!("{FORMAT}.{version}.{}.{}", self.namespace, self.name)
    }

    /// Reads what [`PageToken::encode`] wrote.
    pub(crate) fn decode(text: &str) -> Result<PageToken, Status> {
        let parse = || {
            let mut parts = text.splitn(4, '.');
            if parts.next()? != FORMAT {
                return None;
            }
            let version = match parts.next()? {
                PRESENT => None,
                number => Some(number.parse().ok()?),
            };
            Some(PageToken {
                version,
                namespace: parts.next()?.to_owned(),
                name: parts.next().filter(|name| !name.is_empty())?.to_owned(),
            })
        };
        parse().ok_or_else(|| {
            Status::bad_request(format!(
                "continue key is not valid: {text:?} was not issued by a list; restart the list without it"
            ))
        })
    }

    /// The key after which the page starts.
    pub(crate) fn after(&self, kind: Kind) -> ObjectKey {
        ObjectKey {
            kind,
            namespace: self.namespace.clone(),
            name: self.name.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip() {
        for token in [
            PageToken {
                version: Some(42),
                namespace: "shop".to_owned(),
                name: "web.v1".to_owned(),
            },
            PageToken {
                version: None,
                namespace: String::new(),
                name: "guideway".to_owned(),
            },
        ] {
            assert_eq!(PageToken::decode(&token.encode()), Ok(token));
        }
    }

    #[test]
    fn malformed_tokens_are_rejected() {
        for text in ["", "x", "1", "1.2", "1.2.ns", "1.2.ns.", "2.2.ns.name", "1.x.ns.name"] {
            let status = PageToken::decode(text).expect_err(text);
            assert_eq!(status.code(), 400, "{text}");
        }
    }
}

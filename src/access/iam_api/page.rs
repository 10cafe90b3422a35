//! Pagination of IAM listings with `MaxItems` and `Marker`.
//!
//! A marker is the encoded sort key of the last item that was returned. A listing therefore
//! continues correctly on any node, and after that item has been deleted.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use quorate_base::types::SortSmall;
use quorate_registry::identities::IamError;

use super::params::Params;
use super::xml::Xml;

/// The number of items in a page if the request has no `MaxItems`.
const DEFAULT_ITEMS: u32 = 100;
/// The largest value of `MaxItems`.
const ITEMS_MAX: u32 = 1_000;

/// One page of a listing.
pub(super) struct Page<T> {
    /// The items, ordered by their sort keys.
    pub(super) items: Vec<T>,
    /// The `IsTruncated` and `Marker` elements, to which the caller appends the items.
    pub(super) xml: Xml,
}

impl<T> Page<T> {
    /// Selects the requested page from `items`, each of which has a unique sort key.
    pub(super) fn select(
        params: &Params,
        items: impl IntoIterator<Item = (String, T)>,
    ) -> Result<Self, IamError> {
        let count = params.number("MaxItems", 1..=ITEMS_MAX)?.unwrap_or(DEFAULT_ITEMS) as usize;
        let after = params.get("Marker").map(decode_marker).transpose()?;
        let is_remaining = |key: &String| after.as_ref().is_none_or(|after| key > after);
        let mut items: Vec<_> = items.into_iter().filter(|(key, _)| is_remaining(key)).collect();
        items.sort_small_by(|(left, _), (right, _)| left.cmp(right));
        let is_truncated = items.len() > count;
        items.truncate(count);
        let last = items.last().filter(|_| is_truncated);
        let marker = last.map(|(key, _)| URL_SAFE_NO_PAD.encode(key));
        Ok(Self {
            items: items.into_iter().map(|(_, item)| item).collect(),
            xml: Xml::new().text("IsTruncated", is_truncated).optional("Marker", marker),
        })
    }

    /// Returns the page as a list named `name`, in which `render` writes each member.
    pub(super) fn members(self, name: &'static str, render: impl FnMut(T) -> Xml) -> Xml {
        self.xml.members(name, self.items.into_iter().map(render))
    }
}

fn decode_marker(marker: &str) -> Result<String, IamError> {
    let bytes = URL_SAFE_NO_PAD.decode(marker).ok();
    bytes.and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(|| {
        let message = "The Marker is invalid. Use the Marker of the previous response.";
        IamError::ValidationError(message.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::Page;
    use crate::iam_api::params::Params;
    use quorate_network::signature::Query;

    fn page(body: &str, names: &[&'static str]) -> Option<(Vec<&'static str>, String)> {
        let params = Params::parse(&Query::default(), body.as_bytes()).unwrap();
        let page = Page::select(&params, names.iter().map(|it| ((*it).to_owned(), *it))).ok()?;
        Some((page.items, page.xml.into_string()))
    }

    #[test]
    fn a_listing_continues_after_its_last_item_was_deleted() {
        let (first, xml) = page("MaxItems=2", &["c", "a", "d", "b"]).unwrap();
        assert_eq!(first, ["a", "b"]);
        assert_eq!(xml, "<IsTruncated>true</IsTruncated><Marker>Yg</Marker>");

        let (second, xml) = page("MaxItems=2&Marker=Yg", &["c", "a", "d"]).unwrap();
        assert_eq!(second, ["c", "d"]);
        assert_eq!(xml, "<IsTruncated>false</IsTruncated>");
    }

    #[test]
    fn invalid_page_parameters_are_rejected() {
        for body in ["MaxItems=0", "MaxItems=1001", "MaxItems=x", "Marker=*"] {
            assert!(page(body, &["a"]).is_none(), "{body}");
        }
    }
}

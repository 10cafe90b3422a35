//! The welcome page, which is shown when the S3 endpoint is opened in a browser.

use std::net::SocketAddr;

use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Method, Response};
use ring::digest::{SHA256, digest};

use crate::s3::reply::{self, Reply};
use crate::s3::request::Request;
use quorate_network::http::Caller as Peer;
use quorate_network::signature;

const PAGE: &str = include_str!("welcome.html");
const STYLE: &str = include_str!("welcome.css");

/// The addresses on which the node serves its web console.
#[derive(Clone, Copy, Debug)]
pub struct ConsolePorts {
    /// The address of the admin listener.
    pub admin: SocketAddr,
    /// The address of the console's own HTTPS listener, if configured.
    pub tls: Option<SocketAddr>,
}

/// Returns whether `request` is an anonymous browser request for the root path.
pub(crate) fn is_browser_request(request: &Request) -> bool {
    let accepted = request.header("accept").unwrap_or_default().split(',');
    let mut kinds = accepted.filter_map(|kind| kind.split(';').next());
    request.method == Method::GET
        && request.bucket.is_none()
        && request.path == "/"
        && request.query.pairs.is_empty()
        && kinds.any(|kind| kind.trim().eq_ignore_ascii_case("text/html"))
        && matches!(signature::unsigned_payload(request), Ok(Some(_)))
}

/// Renders the page. Its content security policy forbids scripts, external resources and form
/// submission.
pub(crate) fn page(request: &Request, peer: Option<Peer>, ports: ConsolePorts) -> Reply {
    let page = PAGE.replace("{STYLE}", STYLE).replace("{ENDPOINT}", &endpoint(request, peer));
    let page = page.replace("{CONSOLE}", &console_link(request, ports));
    let mut reply = Response::new(Body::from(page));
    let style = STANDARD.encode(digest(&SHA256, STYLE.as_bytes()));
    let policy = format!(
        "default-src 'none'; style-src 'sha256-{style}'; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'"
    );
    for (name, value) in [
        ("content-type", "text/html; charset=utf-8"),
        ("content-security-policy", policy.as_str()),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "no-referrer"),
        ("cache-control", "no-store"),
        ("vary", "Accept"),
    ] {
        reply::set(&mut reply, name, value);
    }
    reply
}

/// Returns the request's host if it has only the characters of a host name or address, so that it
/// is safe to embed in HTML.
fn plain_host(request: &Request) -> Option<&str> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
    Some(request.host.as_str()).filter(|host| !host.is_empty() && host.bytes().all(is_plain))
}

/// Returns a link to the console if the browser can reach it under the request's host name, and a
/// configuration hint otherwise.
fn console_link(request: &Request, ports: ConsolePorts) -> String {
    let authority = plain_host(request).and_then(|host| host.parse::<http::uri::Authority>().ok());
    let link = authority.and_then(|authority| {
        let name = authority.host();
        let is_local = matches!(name, "localhost" | "127.0.0.1" | "[::1]");
        let url = |scheme: &str, at: SocketAddr| {
            let is_reachable = is_local || !at.ip().is_loopback();
            is_reachable.then(|| format!("{scheme}://{name}:{}/console/", at.port()))
        };
        ports.tls.and_then(|at| url("https", at)).or_else(|| url("http", ports.admin))
    });
    match link {
        Some(url) => {
            format!("<a href=\"{url}\">Open the console</a> to browse buckets and objects.")
        }
        None => {
            "The web console is not reachable from other machines. An operator can enable remote \
             access by setting <code>console.tls_listen</code>."
                .to_owned()
        }
    }
}

/// Returns the endpoint URL that the browser used.
fn endpoint(request: &Request, peer: Option<Peer>) -> String {
    let host = plain_host(request);
    let is_encrypted = peer.is_some_and(|peer| peer.encrypted)
        || request.header("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    let scheme = if is_encrypted { "https" } else { "http" };
    format!("{scheme}://{}", host.unwrap_or("HOST:PORT"))
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::{ConsolePorts, console_link, is_browser_request, page};
    use crate::s3::request::Request;

    fn request(uri: &str, headers: &[(&str, &str)]) -> Request {
        let mut request = http::Request::get(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        Request::parse(request.body(()).unwrap().into_parts().0, &["root.org".to_owned()]).unwrap()
    }

    const BROWSER: (&str, &str) = ("accept", "text/html,application/xhtml+xml,*/*;q=0.8");

    #[test]
    fn only_a_browser_at_the_endpoint_itself_gets_the_page() {
        assert!(is_browser_request(&request("/", &[BROWSER, ("host", "h")])));
        for (uri, headers) in [
            ("/", &[("host", "h")][..]),
            ("/", &[("accept", "*/*"), ("host", "h")]),
            ("/", &[BROWSER, ("host", "bucket.root.org")]),
            ("/", &[BROWSER, ("host", "h"), ("authorization", "AWS4-HMAC-SHA256 …")]),
            ("/bucket", &[BROWSER, ("host", "h")]),
            ("/?list-type=2", &[BROWSER, ("host", "h")]),
        ] {
            assert!(!is_browser_request(&request(uri, headers)), "{uri} {headers:?}");
        }
    }

    fn ports(tls: Option<&str>) -> ConsolePorts {
        let tls = tls.map(|address| address.parse().unwrap());
        ConsolePorts { admin: "127.0.0.1:9001".parse().unwrap(), tls }
    }

    #[test]
    fn the_console_link_uses_a_reachable_port() {
        let link = |host, tls| console_link(&request("/", &[("host", host)]), ports(tls));

        assert!(link("[::1]:9000", None).contains("\"http://[::1]:9001/console/\""));
        assert!(link("a.org", Some("0.0.0.0:9006")).contains("\"https://a.org:9006/console/\""));
        assert!(!link("a.org:9000", None).contains("href"));
        assert!(!link("a\"b", Some("0.0.0.0:9006")).contains("href"));
    }

    #[tokio::test]
    async fn the_page_shows_the_endpoint_without_injected_markup() {
        let render = async |host: &str, scheme: &str| {
            let headers = [BROWSER, ("host", host), ("x-forwarded-proto", scheme)];
            let reply = page(&request("/", &headers), None, ports(None));
            let policy = reply.headers()["content-security-policy"].to_str().unwrap().to_owned();
            assert!(policy.starts_with("default-src 'none'; style-src 'sha256-"), "{policy}");
            let body = reply.into_body().collect().await.unwrap().to_bytes();
            String::from_utf8(body.to_vec()).unwrap()
        };

        let plain = render("s3.example.org:9000", "").await;
        let odd = render("<script>alert(1)</script>", "https").await;

        assert!(plain.contains("AWS_ENDPOINT_URL=http://s3.example.org:9000\n"), "{plain}");
        assert!(odd.contains("AWS_ENDPOINT_URL=https://HOST:PORT\n") && !odd.contains("script"));
        assert!(!plain.contains("{ENDPOINT}") && !plain.contains("{STYLE}"));
    }
}

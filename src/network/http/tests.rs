//! Tests of a listener on loopback, with both well-behaved and misbehaving clients.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::{StreamExt, stream};
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Notify, Semaphore};

use super::{Environment, Limits, ListenError, Listener, Server, Tls};
use quorate_base::env::{OsClock, TokioTasks, timeout_at};

fn environment() -> Environment {
    Environment {
        clock: Arc::new(OsClock::new()),
        tasks: Arc::new(TokioTasks::current()),
        connections: Arc::new(Semaphore::new(1_000)),
    }
}

async fn echo(request: Request<Body>) -> Response<Body> {
    let body = request.into_body().collect().await.map(|body| body.to_bytes());
    Response::new(Body::from(body.unwrap_or_default()))
}

async fn bind(limits: Limits, tls: Option<Tls>) -> Listener {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    Listener::bind("test", any, limits, tls).await.unwrap()
}

async fn serve(limits: Limits) -> Server {
    bind(limits, None).await.serve(environment(), echo)
}

async fn exchange(address: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    // The server may reject the request and close the connection before it has read all of it.
    drop(stream.write_all(bytes).await);
    let mut response = Vec::new();
    drop(stream.read_to_end(&mut response).await);
    String::from_utf8_lossy(&response).into_owned()
}

fn get(headers: &str) -> Vec<u8> {
    format!("GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{headers}\r\n").into_bytes()
}

#[tokio::test]
async fn a_request_receives_a_response() {
    let server = serve(Limits::default()).await;

    let request =
        b"POST / HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 5\r\n\r\nhello";
    let response = exchange(server.address(), request).await;

    assert!(response.starts_with("HTTP/1.1 200 OK"), "{response}");
    assert!(response.ends_with("hello"));
}

#[tokio::test]
async fn a_client_rejected_during_an_upload_receives_the_error() {
    let reject = async |_: Request<Body>| {
        let rejection = Response::builder().status(412);
        rejection.body(Body::from("no")).unwrap()
    };
    let server = bind(Limits::default(), None).await.serve(environment(), reject);
    let mut stream = TcpStream::connect(server.address()).await.unwrap();
    let size = 16 << 20;
    let head = format!("PUT / HTTP/1.1\r\nhost: x\r\ncontent-length: {size}\r\n\r\n");

    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(&vec![7; size]).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();

    assert!(response.starts_with("HTTP/1.1 412"), "{response}");
    assert!(response.contains("connection: close\r\n"), "{response}");
}

#[tokio::test]
async fn an_early_response_to_a_short_body_keeps_the_connection_open() {
    let early = async |_: Request<Body>| Response::new(Body::from("early"));
    let server = bind(Limits::default(), None).await.serve(environment(), early);
    let mut stream = TcpStream::connect(server.address()).await.unwrap();
    stream.set_nodelay(true).unwrap();

    stream.write_all(b"PUT / HTTP/1.1\r\nhost: x\r\ncontent-length: 5\r\n\r\n").await.unwrap();
    environment().clock.sleep(Duration::from_millis(100)).await;
    stream.write_all(b"hello").await.unwrap();
    stream.write_all(&get("")).await.unwrap();
    let mut responses = String::new();
    stream.read_to_string(&mut responses).await.unwrap();

    assert_eq!(responses.matches("HTTP/1.1 200 OK").count(), 2, "{responses}");
}

#[tokio::test]
async fn a_response_without_100_continue_closes_the_connection() {
    let reject = async |_: Request<Body>| Response::new(Body::from("no"));
    let server = bind(Limits::default(), None).await.serve(environment(), reject);

    let head = b"PUT / HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\ncontent-length: 5\r\n\r\n";
    let response = exchange(server.address(), head).await;

    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert!(response.contains("connection: close\r\n"), "{response}");
}

#[tokio::test]
async fn http_2_is_served_on_the_same_port() {
    let server = serve(Limits::default()).await;
    let client = hyper_util::client::legacy::Client::builder(TokioExecutor::new())
        .http2_only(true)
        .build_http::<Body>();

    let request = Request::post(format!("http://{}/", server.address()));
    let response = client.request(request.body(Body::from("hello")).unwrap()).await.unwrap();

    assert_eq!(response.version(), http::Version::HTTP_2);
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "hello");
}

#[tokio::test]
async fn malformed_input_closes_only_its_own_connection() {
    let server = serve(Limits::default()).await;

    let mut noise: Vec<u8> =
        (0..4096_u32).map(|i| (i.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    for cut in [1, 7, 64, 4096] {
        exchange(server.address(), &noise[..cut]).await;
        noise.rotate_left(cut);
    }
    exchange(
        server.address(),
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\xff\xff\xff\xff\xff\xff",
    )
    .await;

    assert!(exchange(server.address(), &get("")).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn too_many_or_oversized_headers_are_rejected() {
    let limits = Limits { header_count_max: 10, header_bytes_max: 1 << 10, ..Limits::default() };
    let server = serve(limits).await;

    let many: String = (0..20).map(|i| format!("x-{i}: y\r\n")).collect();
    let long = format!("x-long: {}\r\n", "y".repeat(2 << 10));
    let endless = format!("x-endless: {}\r\n", "y".repeat(512 << 10));

    for headers in [many, long, endless] {
        let response = exchange(server.address(), &get(&headers)).await;
        assert!(response.is_empty() || response.starts_with("HTTP/1.1 431"), "{response}");
    }
    assert!(exchange(server.address(), &get("")).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn incomplete_headers_time_out() {
    let limits = Limits { header_timeout: Duration::from_millis(100), ..Limits::default() };
    let server = serve(limits).await;

    for start in [&b""[..], b"P", b"GET / HTTP/1.1\r\nhost:"] {
        let mut stream = TcpStream::connect(server.address()).await.unwrap();
        stream.write_all(start).await.unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await.unwrap();
        assert!(!response.starts_with(b"HTTP/1.1 200"), "{start:?}");
    }
}

#[tokio::test]
async fn a_connection_may_idle_longer_than_the_header_timeout() {
    let header_timeout = Duration::from_millis(200);
    let limits = Limits { header_timeout, ..Limits::default() };
    let server = serve(limits).await;
    let mut stream = TcpStream::connect(server.address()).await.unwrap();

    for _ in 0..2 {
        stream.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        let mut response = [0; 256];
        let read = stream.read(&mut response).await.unwrap();
        assert!(response[..read].starts_with(b"HTTP/1.1 200"));
        environment().clock.sleep(3 * header_timeout).await;
    }
}

#[tokio::test]
async fn an_idle_connection_times_out() {
    let limits = Limits { idle_timeout: Duration::from_millis(100), ..Limits::default() };
    let server = serve(limits).await;
    let mut stream = TcpStream::connect(server.address()).await.unwrap();

    stream.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();

    assert!(response.starts_with(b"HTTP/1.1 200"));
}

#[tokio::test]
async fn a_missing_or_duplicate_host_header_is_rejected() {
    let server = serve(Limits::default()).await;

    for hosts in ["", "host: a\r\nhost: b\r\n"] {
        let request = format!("GET / HTTP/1.1\r\nconnection: close\r\n{hosts}\r\n");
        let response = exchange(server.address(), request.as_bytes()).await;
        assert!(response.starts_with("HTTP/1.1 400"), "{response}");
    }
    assert!(
        exchange(server.address(), b"GET / HTTP/1.0\r\n\r\n").await.starts_with("HTTP/1.0 200")
    );
}

#[tokio::test]
async fn a_connection_over_the_limit_receives_503() {
    let server = serve(Limits { connections_max: 1, ..Limits::default() }).await;
    let mut first = TcpStream::connect(server.address()).await.unwrap();
    first.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    first.read_exact(&mut [0; 12]).await.unwrap();

    let mut second = TcpStream::connect(server.address()).await.unwrap();
    let mut response = String::new();
    second.read_to_string(&mut response).await.unwrap();

    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
}

#[tokio::test]
async fn listeners_share_the_global_connection_limit() {
    let shared = Environment { connections: Arc::new(Semaphore::new(1)), ..environment() };
    let one = bind(Limits::default(), None).await.serve(shared.clone(), echo);
    let other = bind(Limits::default(), None).await.serve(shared.clone(), echo);
    let mut first = TcpStream::connect(one.address()).await.unwrap();
    first.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    first.read_exact(&mut [0; 12]).await.unwrap();

    let mut second = TcpStream::connect(other.address()).await.unwrap();
    let mut rejected = String::new();
    second.read_to_string(&mut rejected).await.unwrap();
    drop(first);
    drop(shared.connections.acquire().await.unwrap());
    let served = exchange(other.address(), &get("")).await;

    assert!(rejected.starts_with("HTTP/1.1 503"), "{rejected}");
    assert!(served.starts_with("HTTP/1.1 200"), "{served}");
}

#[tokio::test]
async fn requests_over_the_limit_receive_503_until_a_response_completes() {
    let (entered, finish) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let service = {
        let (entered, finish) = (Arc::clone(&entered), Arc::clone(&finish));
        move |request: Request<Body>| {
            let is_check = request.uri().path() != "/";
            entered.notify_one();
            let finish = Arc::clone(&finish);
            let late = futures_util::stream::once(async move {
                finish.notified().await;
                Ok::<_, std::io::Error>("late")
            });
            let body = if is_check { Body::empty() } else { Body::from_stream(late) };
            async { Response::new(body) }
        }
    };
    let limits = Limits { requests_max: 1, ..Limits::default() };
    let server = bind(limits, None).await.serve(environment(), service);
    let mut first = TcpStream::connect(server.address()).await.unwrap();
    first.write_all(&get("")).await.unwrap();
    entered.notified().await;

    let rejected = exchange(server.address(), &get("")).await;
    let check = b"GET /minio/health/live HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
    let checked = exchange(server.address(), check).await;
    finish.notify_one();
    let mut response = String::new();
    first.read_to_string(&mut response).await.unwrap();
    finish.notify_one();
    let served = exchange(server.address(), &get("")).await;

    assert!(rejected.starts_with("HTTP/1.1 503"), "{rejected}");
    assert!(
        checked.starts_with("HTTP/1.1 200"),
        "a busy node must pass the health check: {checked}"
    );
    assert!(response.contains("late"), "{response}");
    assert!(served.starts_with("HTTP/1.1 200"), "{served}");
}

/// Returns an HTTP/2 client that accepts response headers but no body data.
fn client_with_zero_window() -> Client<HttpConnector, Body> {
    client_with_window(0)
}

/// Returns an HTTP/2 client with a stream flow-control window of `bytes`.
fn client_with_window(bytes: u32) -> Client<HttpConnector, Body> {
    Client::builder(TokioExecutor::new())
        .http2_only(true)
        .http2_initial_stream_window_size(bytes)
        .build_http()
}

#[tokio::test]
async fn unread_small_responses_do_not_hold_request_slots() {
    let server = serve(Limits { requests_max: 4, ..Limits::default() }).await;
    let client = client_with_zero_window();

    let mut unread = Vec::new();
    for _ in 0..8 {
        let request = Request::post(format!("http://{}/", server.address()));
        unread.push(client.request(request.body(Body::from("hello")).unwrap()).await.unwrap());
    }

    assert!(unread.iter().all(|response| response.status() == 200));
    assert!(exchange(server.address(), &get("")).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn an_unread_response_is_reset_and_releases_its_slot() {
    let large = |_| async { Response::new(Body::from(vec![7_u8; 1 << 20])) };
    let write_stall_max = Duration::from_secs(1);
    let limits = Limits { requests_max: 1, write_stall_max, ..Limits::default() };
    let server = bind(limits, None).await.serve(environment(), large);
    let (client, clock) = (client_with_zero_window(), environment().clock);
    let request = Request::get(format!("http://{}/", server.address()));
    let unread = client.request(request.body(Body::empty()).unwrap()).await.unwrap();

    let rejected = exchange(server.address(), &get("")).await;
    let deadline = clock.monotonic() + 10 * write_stall_max;
    let end = timeout_at(&*clock, deadline, unread.into_body().collect()).await;
    let served = async {
        while !exchange(server.address(), &get("")).await.starts_with("HTTP/1.1 200") {
            clock.sleep(write_stall_max / 20).await;
        }
    };

    assert!(rejected.starts_with("HTTP/1.1 503"), "{rejected}");
    assert!(matches!(end, Some(Err(_))), "the response was not aborted");
    let deadline = clock.monotonic() + 10 * write_stall_max;
    assert!(
        timeout_at(&*clock, deadline, served).await.is_some(),
        "the request slot was not released"
    );
}

#[tokio::test]
async fn a_response_stalled_after_one_byte_is_reset_and_releases_its_slot() {
    let single_buffer = |_| async { Response::new(Body::from(vec![7_u8; 1 << 20])) };
    let write_stall_max = Duration::from_secs(1);
    let limits = Limits { requests_max: 1, write_stall_max, ..Limits::default() };
    let server = bind(limits, None).await.serve(environment(), single_buffer);
    let (client, clock) = (client_with_window(1), environment().clock);
    let request = Request::get(format!("http://{}/", server.address()));
    let unread = client.request(request.body(Body::empty()).unwrap()).await.unwrap();

    let rejected = exchange(server.address(), &get("")).await;
    let served = async {
        while !exchange(server.address(), &get("")).await.starts_with("HTTP/1.1 200") {
            clock.sleep(write_stall_max / 20).await;
        }
    };

    assert!(rejected.starts_with("HTTP/1.1 503"), "{rejected}");
    let deadline = clock.monotonic() + 10 * write_stall_max;
    assert!(
        timeout_at(&*clock, deadline, served).await.is_some(),
        "the request slot was not released"
    );
    assert!(unread.into_body().collect().await.is_err(), "a truncated response appears complete");
}

#[tokio::test]
async fn a_slow_reader_is_reset_when_slots_are_scarce() {
    let large = |_| async { Response::new(Body::from(vec![7_u8; 1 << 20])) };
    let write_stall_max = Duration::from_secs(1);
    let limits = Limits { requests_max: 1, write_stall_max, ..Limits::default() };
    let server = bind(limits, None).await.serve(environment(), large);
    let (client, clock) = (client_with_window(1), environment().clock);
    let request = Request::get(format!("http://{}/", server.address()));
    let response = client.request(request.body(Body::empty()).unwrap()).await.unwrap();

    let mut body = response.into_body();
    let reading = async {
        while let Some(Ok(_)) = body.frame().await {
            clock.sleep(write_stall_max / 5).await;
        }
    };

    let deadline = clock.monotonic() + 10 * write_stall_max;
    assert!(timeout_at(&*clock, deadline, reading).await.is_some(), "the response was not aborted");
}

#[tokio::test]
async fn a_slow_server_does_not_trigger_the_stall_timeout() {
    let pause = Duration::from_millis(600);
    let slow = move |_| async move {
        let chunks = stream::iter(["late", "later"]).then(move |chunk| async move {
            environment().clock.sleep(pause).await;
            Ok::<_, std::io::Error>(chunk)
        });
        Response::new(Body::from_stream(chunks))
    };
    let limits = Limits { write_stall_max: pause / 2, ..Limits::default() };
    let server = bind(limits, None).await.serve(environment(), slow);
    let client = Client::builder(TokioExecutor::new()).http2_only(true).build_http::<Body>();

    let request = Request::get(format!("http://{}/", server.address()));
    let response = client.request(request.body(Body::empty()).unwrap()).await.unwrap();

    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "latelater");
}

#[tokio::test]
async fn the_error_names_a_port_in_use() {
    let server = serve(Limits::default()).await;

    let error = Listener::bind("s3.listen", server.address(), Limits::default(), None).await;

    let error = error.err().unwrap();
    assert!(matches!(error, ListenError::InUse { listener: "s3.listen", .. }));
    assert!(error.to_string().contains(&server.address().to_string()), "{error}");
}

#[tokio::test]
async fn shutdown_lets_an_in_flight_request_finish() {
    let (entered, finish) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let service = {
        let (entered, finish) = (Arc::clone(&entered), Arc::clone(&finish));
        move |_| {
            let (entered, finish) = (Arc::clone(&entered), Arc::clone(&finish));
            async move {
                entered.notify_one();
                finish.notified().await;
                Response::new(Body::from("done"))
            }
        }
    };
    let server = bind(Limits::default(), None).await.serve(environment(), service);
    let address = server.address();

    let client = tokio::task::LocalSet::new();
    let response = client
        .run_until(async {
            let pending =
                tokio::task::spawn_local(async move { exchange(address, &get("")).await });
            entered.notified().await;
            let stopped = tokio::task::spawn_local(server.stop(Duration::from_secs(60)));
            finish.notify_one();
            stopped.await.unwrap();
            pending.await.unwrap()
        })
        .await;

    assert!(response.ends_with("done"), "{response}");
    assert!(TcpStream::connect(address).await.is_err());
}

#[tokio::test]
async fn shutdown_waits_no_longer_than_the_grace_period() {
    let never = |_| std::future::pending::<Response<Body>>();
    let server = bind(Limits::default(), None).await.serve(environment(), never);
    let mut stream = TcpStream::connect(server.address()).await.unwrap();
    stream.write_all(&get("")).await.unwrap();

    server.stop(Duration::from_millis(50)).await;

    let mut rest = Vec::new();
    drop(stream.read_to_end(&mut rest).await);
    assert!(rest.is_empty());
}

#[tokio::test]
async fn tls_serves_a_client_that_trusts_the_certificate() {
    use rustls::pki_types::pem::PemObject;
    let directory = tempfile::tempdir().unwrap();
    let tls = Tls::self_signed(directory.path(), &[]).unwrap();
    let server = bind(Limits::default(), Some(tls)).await.serve(environment(), echo);
    let pem = std::fs::read(directory.path().join("cert.pem")).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(rustls::pki_types::CertificateDer::from_pem_slice(&pem).unwrap()).unwrap();
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();

    let plain = exchange(server.address(), &get("")).await;
    let stream = TcpStream::connect(server.address()).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let mut stream = connector.connect("localhost".try_into().unwrap(), stream).await.unwrap();
    stream.write_all(&get("")).await.unwrap();
    let mut response = Vec::new();
    drop(stream.read_to_end(&mut response).await);

    assert!(!plain.starts_with("HTTP/1.1 200"));
    assert!(response.starts_with(b"HTTP/1.1 200 OK"));
}

//! The TLS version of a client's connection, which policies can test.

/// A version of TLS. A request has it as an extension if the version is known.
pub type TlsVersion = rustls::ProtocolVersion;

const NUMBERS: [(TlsVersion, &str); 4] = [
    (TlsVersion::TLSv1_0, "1.0"),
    (TlsVersion::TLSv1_1, "1.1"),
    (TlsVersion::TLSv1_2, "1.2"),
    (TlsVersion::TLSv1_3, "1.3"),
];

/// Parses a version as proxies spell it, such as `TLSv1.3`, `tls1.3` or `1.3`.
#[must_use]
pub fn parse_tls_version(text: &str) -> Option<TlsVersion> {
    let number = text.trim_start_matches(|c: char| "TLStlsv".contains(c));
    let number = if number == "1" { "1.0" } else { number };
    NUMBERS.into_iter().find(|(_, known)| *known == number).map(|(version, _)| version)
}

/// Returns the number of a version, such as `1.3`.
#[must_use]
pub fn tls_version_number(version: TlsVersion) -> Option<&'static str> {
    NUMBERS.into_iter().find(|(known, _)| *known == version).map(|(_, number)| number)
}

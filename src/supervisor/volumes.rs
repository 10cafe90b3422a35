//! MinIO's syntax for the disks of one or several servers, such as `http://host{1...3}/d{1...4}`.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};

use quorate_base::types::SortSmall as _;
use quorate_node::config::HostPort;

use super::peering::is_own_endpoint;

/// The maximum number of values of one pattern. It exceeds the size of any cluster.
const EXPANSION_MAX: usize = 4_096;
/// The maximum number of digits of a value, which is the longest name of a file.
const WIDTH_MAX: usize = 255;

/// Returns whether `arguments` describe a server, rather than the data directory of one node.
pub(super) fn names_server(arguments: &[String]) -> bool {
    let has_range = |text: &str| text.split_once('{').is_some_and(|(_, rest)| rest.contains("..."));
    arguments.len() > 1 || arguments.iter().any(|it| has_range(it) || it.contains("://"))
}

/// Expands each range in `pattern`, such as `{1...4}`, `{01...12}` or `{a...d}`.
///
/// # Errors
/// Returns an error if a range is invalid, or if the pattern names too many directories.
pub fn expand(pattern: &str) -> anyhow::Result<Vec<String>> {
    let invalid = || format!("'{pattern}' has an invalid range; write it as in /mnt/d{{1...4}}");
    let (mut expanded, mut rest) = (vec![String::new()], pattern);
    while let Some((before, after)) = rest.split_once('{') {
        let (range, after) = after.split_once('}').with_context(invalid)?;
        let values = range_values(range).with_context(invalid)?;
        ensure!(
            expanded.len() * values.len() <= EXPANSION_MAX,
            "'{pattern}' names more than {EXPANSION_MAX} directories"
        );
        expanded = expanded
            .iter()
            .flat_map(|start| values.iter().map(move |value| format!("{start}{before}{value}")))
            .collect();
        rest = after;
    }
    Ok(expanded.into_iter().map(|start| start + rest).collect())
}

/// Returns the values of a range, of which it lists at most one more than [`EXPANSION_MAX`].
///
/// As in MinIO, the values are hexadecimal if either end is not decimal, and a leading zero at either
/// end pads them to the width of the last. MinIO has no letters after `f`.
fn range_values(range: &str) -> Option<Vec<String>> {
    let (first, last) = range.split_once("...")?;
    let is_padded = (first.len() > 1 && first.starts_with('0')) || last.starts_with('0');
    let width = if is_padded { last.len() } else { 0 };
    let is_decimal = |text: &str| text.bytes().all(|it| it.is_ascii_digit());
    let number = |text: &str| {
        let is_plain = text.bytes().all(|it| it.is_ascii_digit() || it.is_ascii_lowercase());
        u64::from_str_radix(text, if is_decimal(text) { 10 } else { 16 }).ok().filter(|_| is_plain)
    };
    let spell = |value: u64| match is_decimal(first) && is_decimal(last) {
        true => format!("{value:0width$}"),
        false => format!("{value:0width$x}"),
    };
    let letter = |text: &str| text.parse::<char>().ok().filter(char::is_ascii_lowercase);
    let values: Vec<String> = match number(first).zip(number(last)) {
        _ if width > WIDTH_MAX => return None,
        Some((first, last)) => (first..=last).take(EXPANSION_MAX + 1).map(spell).collect(),
        None => (letter(first)?..=letter(last)?).map(String::from).collect(),
    };
    (!values.is_empty()).then_some(values)
}

/// The disks that the configuration lists.
pub(super) struct Volumes {
    /// The absolute paths of this server's disks.
    pub(super) local: Vec<PathBuf>,
    /// This server's S3 endpoint, if the disks are URLs.
    pub(super) own: Option<HostPort>,
    /// The S3 endpoints of the other servers.
    pub(super) others: Vec<HostPort>,
    /// The number of disks of all servers.
    pub(super) total: usize,
}

impl Volumes {
    /// Expands `patterns`, and selects the disks of the server whose S3 port listens on `s3`.
    pub(super) fn parse(patterns: &[String], s3: SocketAddr) -> anyhow::Result<Self> {
        let expanded = patterns.iter().map(|pattern| expand(pattern));
        let items = expanded.collect::<anyhow::Result<Vec<_>>>()?.concat();
        let total = items.len();
        if !items.iter().any(|item| item.contains("://")) {
            let local = directories(items.iter().map(String::as_str))?;
            return Ok(Self { local, own: None, others: Vec::new(), total });
        }
        let urls = items.iter().map(|item| parse_url(item, s3.port()));
        let urls = urls.collect::<anyhow::Result<Vec<_>>>()?;
        let mut servers: Vec<HostPort> = urls.iter().map(|(server, _)| server.clone()).collect();
        servers.sort_small();
        servers.dedup();
        let (own, others): (Vec<_>, Vec<_>) =
            servers.into_iter().partition(|server| is_own_endpoint(server, s3));
        let [own] = &own[..] else {
            bail!(
                "{} of the hosts in '{}' refer to this server, whose S3 port listens on {s3}, but \
                 exactly one must; correct the URLs, or set s3.listen (--address)",
                own.len(),
                patterns.join(" ")
            );
        };
        let paths = urls.iter().filter(|(server, _)| server == own).map(|(_, path)| *path);
        Ok(Self { local: directories(paths)?, own: Some(own.clone()), others, total })
    }

    /// Returns the shortest name that distinguishes this server from the others in the URLs.
    pub(super) fn server_name(&self) -> Option<String> {
        let own = self.own.as_ref()?;
        let label = own.host.split('.').next().filter(|it| it.parse::<u8>().is_err());
        let is_unique =
            |name: &&str| self.others.iter().all(|it| it.host.split('.').next() != Some(*name));
        Some(match self.others.iter().any(|other| other.host == own.host) {
            true => format!("{}-{}", own.host, own.port),
            false => label.filter(is_unique).unwrap_or(&own.host).to_owned(),
        })
    }
}

fn parse_url(url: &str, default_port: u16) -> anyhow::Result<(HostPort, &str)> {
    ensure!(
        !url.starts_with("https://"),
        "cannot use '{url}': write http://, and set s3.tls_listen to serve HTTPS on a separate \
         port. Traffic between servers is always encrypted"
    );
    let invalid = || format!("'{url}' must have the form http://HOST[:PORT]/DIRECTORY");
    let rest = url.strip_prefix("http://").with_context(invalid)?;
    let (host, path) = rest.split_at(rest.find('/').with_context(invalid)?);
    let server = match host.contains(':') && !host.ends_with(']') {
        true => host.parse::<HostPort>(),
        false => format!("{host}:{default_port}").parse(),
    };
    Ok((server.ok().filter(|_| path != "/").with_context(invalid)?, path))
}

fn directories<'a>(paths: impl Iterator<Item = &'a str>) -> anyhow::Result<Vec<PathBuf>> {
    let mut found: Vec<PathBuf> = Vec::new();
    for text in paths {
        ensure!(!text.starts_with('~'), "only a shell expands '{text}'; specify the full path");
        let path = std::path::absolute(text).with_context(|| format!("cannot use '{text}'"))?;
        if let Some(other) = found.iter().find(|it| it.starts_with(&path) || path.starts_with(it)) {
            bail!("'{text}' overlaps '{}'; list each disk once", other.display());
        }
        found.push(path.components().collect());
    }
    Ok(found)
}

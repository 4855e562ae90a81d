//! Reads `ports` and `expose`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use crate::reader::cursor::{Cursor, Fields};
use crate::reader::model::{ExposedPort, HostPort, Port, Protocol};
use crate::reader::short_syntax;

const EXPECTED: &str = "a port such as 80, 8000:80, 127.0.0.1:8000:80, 8000-8010:8000-8010 or 53:53/udp";

/// The first and the last port of a range.
type Range = (u16, u16);

/// An entry of `ports`, which can name many ports.
struct Publication {
    container: Range,
    host: Option<Range>,
    host_ip: Option<IpAddr>,
    protocol: Protocol,
    name: Option<String>,
    is_local: bool,
}

/// Reads `ports`. An entry that repeats another one is left out, as merged files have them.
pub(super) fn ports(list: &Cursor<'_>) -> Vec<Port> {
    let mut ports = Vec::new();
    let mut seen = BTreeSet::new();
    for entry in list.items() {
        let publication = if entry.node.scalar().is_some() {
            entry.parsed(EXPECTED, short)
        } else {
            entry.fields(long).flatten()
        };
        for port in publication.iter().flat_map(|publication| expand(publication, &entry)) {
            if seen.insert((port.host_ip, port.host_port, port.container_port, port.protocol)) {
                ports.push(port);
            }
        }
    }
    ports
}

/// Reads `expose`.
pub(super) fn exposed_ports(list: &Cursor<'_>) -> Vec<ExposedPort> {
    let mut ports = BTreeSet::new();
    for entry in list.items() {
        let range = entry.parsed("a port such as 80, 8000-8010 or 53/udp", |text| {
            let (range, protocol) = split_protocol(text)?;
            Some((parse_range(range)?, protocol))
        });
        let Some(((first, last), protocol)) = range else { continue };
        if is_affordable(&entry, (first, last)) {
            ports.extend((first..=last).map(|container_port| ExposedPort { container_port, protocol }));
        }
    }
    ports.into_iter().collect()
}

fn short(text: &str) -> Option<Publication> {
    let (address, protocol) = split_protocol(text)?;
    let (host_ip, host, container) = short_syntax::port(address);
    Some(Publication {
        container: parse_range(container)?,
        host: if is_any_port(host) { None } else { Some(parse_range(host)?) },
        host_ip: if host_ip.is_empty() { None } else { Some(parse_ip(host_ip)?) },
        protocol,
        name: None,
        is_local: false,
    })
}

fn long(fields: &mut Fields<'_>) -> Option<Publication> {
    let container =
        fields.required("target").and_then(|cursor| cursor.parsed("a port from 1 to 65535", parse_range));
    let host = fields.read("published", |cursor| {
        cursor.parsed("a port, or a range such as 8000-8010", |text| {
            if is_any_port(text) { Some(None) } else { parse_range(text).map(Some) }
        })
    });
    let host_ip = fields.read("host_ip", |cursor| cursor.parsed("an IP address", parse_ip));
    let protocol = fields.read("protocol", |cursor| cursor.parsed("tcp, udp or sctp", parse_protocol));
    let name = fields.text("name");
    let is_local = fields.read("mode", |cursor| cursor.choice(&[("host", true), ("ingress", false)]));
    Some(Publication {
        container: container?,
        host: host.flatten(),
        host_ip,
        protocol: protocol.unwrap_or(Protocol::Tcp),
        name,
        is_local: is_local.unwrap_or(false),
    })
}

fn expand(publication: &Publication, entry: &Cursor<'_>) -> Vec<Port> {
    let (first, last) = publication.container;
    if !is_affordable(entry, publication.container) {
        return Vec::new();
    }
    if publication
        .host
        .is_some_and(|(host_first, host_last)| first != last && host_last - host_first != last - first)
    {
        entry.invalid("as many host ports as container ports");
        return Vec::new();
    }
    let port = |container_port: u16| Port {
        position: entry.node.at.position(),
        container_port,
        host_port: match publication.host {
            None => HostPort::Any,
            Some((host_first, host_last)) if first == last && host_first != host_last => {
                HostPort::OneOf(host_first, host_last)
            }
            Some((host_first, _)) => HostPort::Fixed(host_first + (container_port - first)),
        },
        host_ip: publication.host_ip,
        protocol: publication.protocol,
        name: publication.name.clone(),
        is_local: publication.is_local,
    };
    (first..=last).map(port).collect()
}

/// Whether there is memory for all ports of a range.
fn is_affordable(entry: &Cursor<'_>, (first, last): Range) -> bool {
    let bytes = usize::from(last - first + 1) * size_of::<Port>();
    entry.diagnostics.charge(bytes, || entry.node.at.position())
}

fn split_protocol(text: &str) -> Option<(&str, Protocol)> {
    let Some((address, protocol)) = text.rsplit_once('/') else { return Some((text, Protocol::Tcp)) };
    Some((address, parse_protocol(protocol)?))
}

fn parse_protocol(text: &str) -> Option<Protocol> {
    let text = text.to_ascii_lowercase();
    Protocol::NAMES.iter().find(|(name, _)| *name == text).map(|(_, protocol)| *protocol)
}

/// Whether a host port stands for any free one, as with `docker run`.
fn is_any_port(text: &str) -> bool {
    matches!(text, "" | "0")
}

fn parse_range(text: &str) -> Option<Range> {
    short_syntax::port_range(text).filter(|(first, last)| (1..=*last).contains(first))
}

fn parse_ip(text: &str) -> Option<IpAddr> {
    text.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Option<(Range, Option<Range>, Option<String>, Protocol)> {
        short(text).map(|entry| {
            (entry.container, entry.host, entry.host_ip.map(|ip| ip.to_string()), entry.protocol)
        })
    }

    #[test]
    fn short_syntax() {
        let local = Some("127.0.0.1".to_owned());
        for (text, expected) in [
            ("80", ((80, 80), None, None, Protocol::Tcp)),
            ("8000:80", ((80, 80), Some((8000, 8000)), None, Protocol::Tcp)),
            ("0:80", ((80, 80), None, None, Protocol::Tcp)),
            ("3000-3005", ((3000, 3005), None, None, Protocol::Tcp)),
            ("53:53/UDP", ((53, 53), Some((53, 53)), None, Protocol::Udp)),
            ("127.0.0.1::80", ((80, 80), None, local.clone(), Protocol::Tcp)),
            ("127.0.0.1:81-82:80-81", ((80, 81), Some((81, 82)), local, Protocol::Tcp)),
            ("[::1]:81:80", ((80, 80), Some((81, 81)), Some("::1".to_owned()), Protocol::Tcp)),
            ("::1:81:80", ((80, 80), Some((81, 81)), Some("::1".to_owned()), Protocol::Tcp)),
        ] {
            assert_eq!(read(text), Some(expected), "{text}");
        }
        for text in
            ["", "x", "0", "80:", "65536", "81-80", "80/x", "1.2.3:1:1", "a:80:80", "80-", "-1", "+80:x"]
        {
            assert_eq!(read(text), None, "{text}");
        }
    }
}

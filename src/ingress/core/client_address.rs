//! Finds the address of the client behind trusted proxies.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use hyper::header::HeaderMap;

use super::request::X_FORWARDED_FOR;

/// The client of a request that came from the trusted proxy `peer`: the last address in `X-Forwarded-For` that is not
/// trusted. A client can put anything before its own address. Returns `None` if that entry is malformed.
pub(crate) fn behind_proxy(
    peer: IpAddr,
    headers: &HeaderMap,
    trusts: impl Fn(IpAddr) -> bool,
) -> Option<IpAddr> {
    let lines = headers.get_all(X_FORWARDED_FOR).into_iter().rev();
    let mut client = peer;
    for entry in lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')) {
        client = parse(std::str::from_utf8(entry).ok()?.trim())?;
        if !trusts(client) {
            break;
        }
    }
    Some(client)
}

/// Some load balancers add the port, or put an IPv6 address in brackets.
fn parse(entry: &str) -> Option<IpAddr> {
    if let Some(address) = entry.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        return address.parse().ok().map(|address: Ipv6Addr| address.to_canonical());
    }
    let address = entry.parse().or_else(|_| entry.parse().map(|address: SocketAddr| address.ip()));
    address.ok().map(|address| address.to_canonical())
}

/// The key under which a client is limited. An IPv6 client can use any address in its /64 network.
pub(crate) fn limit_key(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V4(_) => client,
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_have_brackets_and_a_port() {
        for entry in ["2001:db8::1", "[2001:db8::1]", "[2001:db8::1]:443"] {
            assert_eq!(parse(entry), "2001:db8::1".parse().ok(), "{entry}");
        }
        assert_eq!(parse("[::ffff:192.0.2.1]"), "192.0.2.1".parse().ok());
        for entry in ["[192.0.2.1]", "[2001:db8::1", "[]", "unknown"] {
            assert_eq!(parse(entry), None, "{entry}");
        }
    }
}

//! Reads `x-mesita.ingress`, which defines a service's routes.

use mesita_api::ingress::labels::{self, ProxyProtocol};
use mesita_definitions::route_rules::RouteRules;

use super::references::References;
use super::route_rules;
use crate::reader::cursor::{Cursor, Fields};
use crate::reader::model::IngressRule;
use crate::reader::problem::ProblemKind;

const HOST: &str = "a host name such as shop.example.com or *.example.com, without a scheme or port";
const PATH: &str =
    "a path prefix such as /api, with letters, digits and - . _ ~ @ : + = , between single slashes";

/// Reads a host name, a rule, or a list of these.
pub(super) fn rules(cursor: &Cursor<'_>, references: &References<'_>) -> Vec<IngressRule> {
    let items = if cursor.is_mapping() { vec![cursor.clone()] } else { cursor.one_or_more() };
    let read = |item: &Cursor<'_>| match item.is_mapping() {
        true => item.fields(|fields| rule(fields, references)),
        false => Some(IngressRule { hosts: vec![host(item)?], ..empty(item) }),
    };
    items.iter().filter_map(read).collect()
}

fn empty(cursor: &Cursor<'_>) -> IngressRule {
    IngressRule {
        position: cursor.place.position(),
        hosts: Vec::new(),
        paths: Vec::new(),
        port: None,
        is_http2: false,
        redirects: None,
        proxy_protocol: None,
        rules: RouteRules::default(),
        local_users: None,
    }
}

fn rule(fields: &mut Fields<'_>, references: &References<'_>) -> IngressRule {
    let mut each = |key, read: fn(&Cursor<'_>) -> Option<String>| {
        fields.non_empty(key).iter().flat_map(Cursor::one_or_more).filter_map(|item| read(&item)).collect()
    };
    let (hosts, paths) = (each("host", host), each("path", path));
    let port = |text: &str| text.parse().ok().filter(|port| *port > 0);
    let protocols = [("http", false), ("h2c", true), ("grpc", true)];
    let versions = [("v1", ProxyProtocol::V1), ("v2", ProxyProtocol::V2)];
    let rule = IngressRule {
        hosts,
        paths,
        port: fields.read("port", |cursor| cursor.parsed("a container port from 1 to 65535", port)),
        is_http2: fields.read("protocol", |cursor| cursor.choice(&protocols)).unwrap_or_default(),
        redirects: fields.read("redirect", Cursor::boolean),
        proxy_protocol: fields.read("proxy_protocol", |cursor| cursor.choice(&versions)),
        rules: route_rules::read(fields, references),
        ..empty(&fields.cursor)
    };
    let of_http = ["host", "path", "protocol", "redirect"].into_iter().chain(route_rules::KEYS);
    let of_http = of_http.into_iter().find(|key| fields.get(key).is_some());
    if let Some(key) = of_http.filter(|_| rule.proxy_protocol.is_some()) {
        fields.cursor.problem(ProblemKind::conflict("proxy_protocol", key));
    }
    rule
}

fn host(cursor: &Cursor<'_>) -> Option<String> {
    // People may take `true` for a switch.
    cursor.parsed(HOST, |text| labels::host(text).ok().filter(|host| host != "true" && host != "false"))
}

fn path(cursor: &Cursor<'_>) -> Option<String> {
    cursor.parsed(PATH, |text| {
        labels::path(text).ok().map(|path| if path.is_empty() { "/".to_owned() } else { path })
    })
}

//! Converts a service's routes to an Ingress, or to Traefik's resources if they have rules.
//!
//! Kubernetes has no standard for rules. Other controllers ignore the annotations of one controller, and would serve a
//! protected route to everyone. Only Traefik serves an IngressRoute, and it drops a route whose Middleware is missing.

use mesita_api::ingress::labels::{Backend, BackendPort};
use mesita_definitions::route_rules::{BasicAuth, ForwardAuth, Redirect, RouteRules, Url};
use mesita_definitions::routes::RequestedRoutes;
use serde_json::{Value, json};

use crate::draft::{Draft, label, push};
use crate::ports::port_number;
use crate::syntax::is_ingress_host;
use crate::volumes;

const TRAEFIK_API: &str = "traefik.io/v1alpha1";

/// Adds the objects for the routes, and returns the ports to which they lead.
pub(crate) fn add(draft: &mut Draft<'_>) -> Vec<u32> {
    let spec = draft.spec;
    let name = spec.replica.as_ref().map_or_else(|| draft.name.clone(), |replica| label(&replica.service));
    let requested = RequestedRoutes::of(spec);
    for problem in &requested.problems {
        draft.omit(format!("a route, because the app has {problem}"));
    }
    let port_of = |backend: &Backend| match backend.port {
        BackendPort::Index(index) => port_number(spec, index),
        BackendPort::Number(number) => number.into(),
    };
    let has_rules = requested.routes().any(|(_, route)| requested.rules_of(route).is_some());
    if has_rules && draft.input.drops_route_rules {
        draft.omit("the rules of its routes, so these routes are open to everyone");
    }
    if requested.has_invalid_rules && !draft.input.drops_route_rules {
        draft.omit("all routes, because their rules are invalid");
    } else if has_rules && !draft.input.drops_route_rules {
        add_ingress_route(draft, &name, &requested, &port_of);
    } else {
        add_plain_ingress(draft, &name, &requested, &port_of);
    }
    requested.backends.iter().map(port_of).collect()
}

fn add_plain_ingress(
    draft: &mut Draft<'_>,
    name: &str,
    requested: &RequestedRoutes,
    port_of: &dyn Fn(&Backend) -> u32,
) {
    let mut rules = Value::Null;
    for backend in &requested.backends {
        if backend.is_http2 || backend.proxy_protocol.is_some() || backend.redirects.is_some() {
            draft.omit(
                "h2c, the PROXY protocol and redirects, which each ingress controller configures differently",
            );
        }
        let target = json!({ "service": { "name": name, "port": { "number": port_of(backend) } } });
        let path = |path: &String| {
            let path = if path.is_empty() { "/" } else { path };
            json!({ "path": path, "pathType": "Prefix", "backend": target })
        };
        for host in &backend.hosts {
            if is_ingress_host(host) {
                let paths: Value = backend.paths.iter().map(path).collect();
                push(&mut rules, json!({ "host": host, "http": { "paths": paths } }));
            } else {
                draft.omit(format!("the route for {host}, which is not a valid Ingress host"));
            }
        }
    }
    if !rules.is_null() {
        draft.omit("TLS certificates; add `tls` to the Ingress");
        draft.add("networking.k8s.io/v1", "Ingress", name, json!({ "spec": { "rules": rules } }));
    }
}

/// Also has the routes without rules: another controller could otherwise serve a protected path through them.
fn add_ingress_route(
    draft: &mut Draft<'_>,
    name: &str,
    requested: &RequestedRoutes,
    port_of: &dyn Fn(&Backend) -> u32,
) {
    let mut routes = Value::Null;
    for (index, (backend, (host, path))) in requested.routes().enumerate() {
        let mut service = json!({ "name": name, "port": port_of(backend) });
        if backend.is_http2 {
            service["scheme"] = json!("h2c");
        }
        let mut route = json!({ "kind": "Rule", "match": matcher(host, path), "priority": priority(host, path), "services": [service] });
        if let Some(own) = requested.rules_of((host, path)) {
            for (kind, spec) in middlewares(draft, name, &own.rules, path) {
                let middleware = format!("{name}-{index}-{}", kind.to_lowercase());
                draft.add(TRAEFIK_API, "Middleware", &middleware, json!({ "spec": { kind: spec } }));
                push(&mut route["middlewares"], json!({ "name": middleware }));
            }
        }
        push(&mut routes, route);
    }
    draft.note("its routes have rules, so they need Traefik 3.1 or later with its custom resources");
    draft.omit("TLS certificates and redirects to HTTPS; add `tls` to the IngressRoute");
    if requested.routes().any(|(_, route)| !route.1.is_empty() && requested.is_protected(route)) {
        draft.note("Traefik does not reject other spellings of a protected path, such as /ADMIN for /admin");
    }
    draft.add(TRAEFIK_API, "IngressRoute", name, json!({ "spec": { "routes": routes } }));
}

/// Hosts and paths contain no backticks. `PathPrefix` alone would also match `/apiary` for `/api`.
fn matcher(host: &str, path: &str) -> String {
    let host = match host.strip_prefix("*.") {
        Some(domain) => format!("HostRegexp(`^[^.]+\\.{}$`)", escaped(domain)),
        None => format!("Host(`{host}`)"),
    };
    if path.is_empty() { host } else { format!("{host} && (Path(`{path}`) || PathPrefix(`{path}/`))") }
}

/// Traefik's default is the length of the matcher, which could rank a wildcard above an exact host. An exact host gets the
/// priority of an equivalent Ingress, so that it ranks correctly among the Ingresses of other services.
fn priority(host: &str, path: &str) -> usize {
    if host.starts_with("*.") {
        return 1 + path.matches('/').count();
    }
    let prefix = if path.is_empty() { "/" } else { path };
    format!("Host(`{host}`) && PathPrefix(`{prefix}`)").len()
}

fn escaped(text: &str) -> String {
    text.replace('.', "\\.").replace('+', "\\+")
}

/// The kind and the settings of each Middleware, in the order in which mesita applies the rules.
fn middlewares(
    draft: &mut Draft<'_>,
    name: &str,
    rules: &RouteRules,
    path: &str,
) -> Vec<(&'static str, Value)> {
    let mut all = Vec::new();
    if let Some(ranges) = &rules.ip_allow_list {
        draft.note(
            "ip_allow_list needs the client's address; behind a proxy, add `ipStrategy` to its Middleware",
        );
        all.push(("ipAllowList", json!({ "sourceRange": ranges })));
    }
    if let Some(limit) = rules.rate_limit {
        let period = format!("{}ms", limit.period_ms);
        all.push(("rateLimit", json!({ "average": limit.average, "period": period, "burst": limit.burst })));
    }
    if let Some(auth) = &rules.basic_auth {
        all.push(("basicAuth", basic_auth(draft, name, auth)));
    }
    if let Some(auth) = &rules.forward_auth {
        all.push(("forwardAuth", forward_auth(draft, auth)));
    }
    if let Some(redirect) = &rules.redirect_to {
        all.push(("redirectRegex", redirect_regex(redirect, path)));
    }
    if rules.strip_prefix && !path.is_empty() {
        all.push(("stripPrefix", json!({ "prefixes": [path] })));
    }
    if !rules.request_headers.is_empty() || !rules.response_headers.is_empty() {
        let headers = json!({ "customRequestHeaders": rules.request_headers, "customResponseHeaders": rules.response_headers });
        all.push(("headers", headers));
    }
    if !rules.compress.is_empty() {
        let compress = json!({ "encodings": rules.compress, "excludedContentTypes": ["text/event-stream"] });
        all.push(("compress", compress));
    }
    if let Some(bytes) = rules.max_body_bytes {
        draft.note("Traefik buffers requests and responses to apply max_body_size, which delays streams");
        all.push(("buffering", json!({ "maxRequestBodyBytes": bytes })));
    }
    if rules.timeout_ms.is_some() {
        draft.omit("the timeout of a route; use a ServersTransport");
    }
    all
}

fn basic_auth(draft: &mut Draft<'_>, name: &str, auth: &BasicAuth) -> Value {
    let secret = match (&auth.secret, &auth.users) {
        (Some(key), _) => volumes::secret(draft, key, false),
        (None, users) => {
            let users = users.as_deref().unwrap_or_default();
            let secret = draft.output.name("secret", &format!("users {users}"), &format!("{name}-users"));
            draft.add("v1", "Secret", &secret, json!({ "type": "Opaque", "stringData": { "users": users } }));
            secret
        }
    };
    json!({ "secret": secret, "realm": auth.realm })
}

fn forward_auth(draft: &mut Draft<'_>, auth: &ForwardAuth) -> Value {
    if let Some(service) = Url::parse(&auth.address).as_ref().and_then(Url::service) {
        draft.note(format!(
            "unless Traefik runs in the same namespace, change {service} to {service}.NAMESPACE in the \
             address of forwardAuth; until then, the route rejects all requests"
        ));
    }
    if !auth.copy_headers.is_empty() {
        draft.note("Traefik removes the headers in copy_headers only on the routes that have forwardAuth");
    }
    json!({ "address": auth.address, "authResponseHeaders": auth.copy_headers })
}

fn redirect_regex(redirect: &Redirect, path: &str) -> Value {
    let origin = if redirect.url.starts_with('/') { "${1}" } else { "" };
    let target = redirect.url.trim_end_matches('/').replace('$', "$$");
    json!({
        "regex": format!("^(https?://[^/]+){}(.*)$", escaped(path)),
        "replacement": format!("{origin}{target}${{2}}"),
        "permanent": ([301, 308].contains(&redirect.status)),
    })
}

//! Reads the rules in an entry of `x-mesita.ingress`.

use mesita_definitions::route_rules::{BasicAuth, Encoding, ForwardAuth, RateLimit, Redirect, RouteRules};

use super::references::References;
use crate::reader::cursor::{Cursor, Fields};
use crate::reader::model::{FileContent, Project};
use crate::reader::problem::{Definition, ProblemKind};
use crate::reader::texts::Texts;

/// The keys of all rules.
pub(super) const KEYS: [&str; 11] = [
    "basic_auth",
    "compress",
    "forward_auth",
    "ip_allow_list",
    "max_body_size",
    "rate_limit",
    "redirect_to",
    "request_headers",
    "response_headers",
    "strip_prefix",
    "timeout",
];

pub(super) fn read(fields: &mut Fields<'_>, references: &References<'_>) -> RouteRules {
    let protection = read_protection(fields, references);
    let rules = RouteRules {
        rate_limit: fields.read("rate_limit", rate_limit),
        redirect_to: fields.read("redirect_to", redirect),
        strip_prefix: fields.flag("strip_prefix"),
        request_headers: fields.text_pairs("request_headers"),
        response_headers: fields.text_pairs("response_headers"),
        compress: fields.or_empty("compress", encodings),
        timeout_ms: fields.read("timeout", Cursor::duration_ms),
        max_body_bytes: fields.read("max_body_size", Cursor::bytes),
        ..protection
    };
    report(fields, &rules);
    rules
}

/// Reads the rules that restrict access.
pub(super) fn read_protection(fields: &mut Fields<'_>, references: &References<'_>) -> RouteRules {
    RouteRules {
        ip_allow_list: protection(fields, "ip_allow_list").map(|cursor| address_ranges(&cursor)),
        basic_auth: protection(fields, "basic_auth").and_then(|cursor| basic_auth(&cursor, references)),
        forward_auth: protection(fields, "forward_auth").and_then(|cursor| forward_auth(&cursor)),
        ..RouteRules::default()
    }
}

/// Reports the first invalid rule at its key.
pub(super) fn report(fields: &mut Fields<'_>, rules: &RouteRules) {
    if let Err(error) = rules.check() {
        let cursor = fields.get(error.rule).unwrap_or_else(|| fields.cursor.clone());
        cursor.problem(ProblemKind::invalid("this rule", format!("a valid rule: {}", error.problem)));
    }
}

/// Reads the htpasswd files that are on this machine. An unreadable one is reported when its service is deployed, so that
/// commands such as `down` work without it.
pub(super) fn read_password_files(project: &mut Project, texts: &Texts<'_>) {
    let content = |rules: &RouteRules| match &project.secrets.get(rules.secret_key()?)?.content {
        FileContent::Text(text) => Some(text.clone()),
        FileContent::File(path) if !texts.files.is_pipe(path) => Some(texts.read(path).ok()?.to_string()),
        FileContent::File(_) | FileContent::Stored(_) => None,
    };
    for route in project.services.values_mut().flat_map(|service| &mut service.ingress) {
        route.local_users = content(&route.rules);
    }
    if let Some(preview) = &mut project.preview {
        preview.local_users = content(&preview.protection);
    }
}

/// The value of a rule that restricts access. An empty one is an error, because an unset variable must not open a route.
fn protection<'a>(fields: &mut Fields<'a>, key: &'static str) -> Option<Cursor<'a>> {
    if fields.cursor.node.entries().iter().any(|entry| entry.key == key) {
        return fields.required(key);
    }
    fields.get(key)
}

/// A variable can hold several ranges, separated by commas or spaces.
fn address_ranges(cursor: &Cursor<'_>) -> Vec<String> {
    let texts = cursor.texts();
    let ranges = texts.iter().flat_map(|text| text.split([',', ' ']));
    ranges.filter(|range| !range.is_empty()).map(str::to_owned).collect()
}

fn basic_auth(cursor: &Cursor<'_>, references: &References<'_>) -> Option<BasicAuth> {
    let secret = |cursor: &Cursor<'_>| {
        let name = cursor.text()?;
        if references.check_defined(cursor, Definition::Secret, &name) {
            references.check(cursor, Definition::Secret, &name);
        }
        Some(name)
    };
    if !cursor.is_mapping() {
        return Some(BasicAuth { secret: Some(secret(cursor)?), ..BasicAuth::default() });
    }
    cursor.fields(|fields| BasicAuth {
        secret: fields.read("secret", secret),
        users: fields.read("users", |cursor| Some(cursor.texts().join("\n"))),
        realm: fields.text("realm"),
    })
}

fn forward_auth(cursor: &Cursor<'_>) -> Option<ForwardAuth> {
    if !cursor.is_mapping() {
        return Some(ForwardAuth { address: cursor.text()?, copy_headers: Vec::new() });
    }
    cursor.fields(|fields| {
        let copy_headers = fields.texts("copy_headers");
        Some(ForwardAuth { address: fields.required("address")?.text()?, copy_headers })
    })?
}

fn redirect(cursor: &Cursor<'_>) -> Option<Redirect> {
    if !cursor.is_mapping() {
        return Some(Redirect { url: cursor.text()?, status: Redirect::default_status() });
    }
    cursor.fields(|fields| {
        let status = fields.read("status", |cursor| cursor.integer("a status such as 302"));
        let url = fields.required("url")?.text()?;
        Some(Redirect { url, status: status.unwrap_or_else(Redirect::default_status) })
    })?
}

fn rate_limit(cursor: &Cursor<'_>) -> Option<RateLimit> {
    let count = |cursor: &Cursor<'_>| cursor.integer::<u32>("a number of requests");
    cursor.fields(|fields| {
        let period_ms = fields.read("period", Cursor::duration_ms).unwrap_or(1000);
        let burst = fields.read("burst", count);
        let average = count(&fields.required("average")?)?;
        Some(RateLimit { average, period_ms, burst: burst.unwrap_or(average) })
    })?
}

fn encodings(cursor: &Cursor<'_>) -> Vec<Encoding> {
    let choices: [(&str, &[Encoding]); 4] = [
        ("true", &[Encoding::Zstd, Encoding::Gzip]),
        ("false", &[]),
        ("zstd", &[Encoding::Zstd]),
        ("gzip", &[Encoding::Gzip]),
    ];
    cursor.one_or_more().iter().filter_map(|item| item.choice(&choices)).flatten().copied().collect()
}

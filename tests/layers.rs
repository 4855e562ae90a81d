//! Tests the architecture rules that Cargo cannot check: no side effects in pure modules, no import cycles in the CLI,
//! typed errors between crates, and size limits for files and functions.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use regex::Regex;

/// Crates and modules without clock, sockets, disk, randomness, async or randomly ordered collections, as paths below
/// `src/`. They import only each other.
const PURE: &[&str] = &[
    "base/address",
    "base/backoff",
    "base/deadlines",
    "base/future",
    "base/host",
    "base/id",
    "base/limits",
    "base/nearest",
    "base/netlink",
    "base/planted",
    "base/port",
    "base/rng",
    "base/shared_map",
    "base/text",
    "base/time",
    "base/variables",
    "client/escape",
    "crypto/signature",
    "crypto/tls_provider",
    "proto",
    "api",
    "messages",
    "definitions",
    "state",
    "compose",
    "kubernetes",
    "consensus/core",
    "registry/core",
    "master/allocator",
    "master/core",
    "controllers",
    "marathon/core",
    "agent/core",
    "agent/log_shipping/core",
    "faults/core",
    "hosts/core",
    "testkit/explore/core",
    "network/discovery/core",
    "network/proxy/core",
    "ingress/core",
    "dns/core",
    "alerts/core",
    "node/settings",
    "cli/output/plot",
    "cli/commands/doctor/findings",
    "cli/commands/debug/redact",
    "sim",
];

/// The command line, and the library below it.
const CLIENT_CRATES: [&str; 5] = ["cli", "client", "images", "project", "testkit"];

/// The parts of those that are not pure.
const NOT_PURE: &[&str] = &["api/build", "api/interfaces"];

/// What a pure module must not name, and why.
const BANNED: &[(&str, &str)] = &[
    ("Instant::now", "time is an argument"),
    ("SystemTime", "time is an argument"),
    ("base::clock", "time is an argument"),
    ("base::connections", "sockets belong to run loops"),
    ("base::spawn", "tasks belong to run loops"),
    ("tokio", "I/O belongs to run loops"),
    ("std::net::Tcp", "I/O belongs to run loops"),
    ("std::net::Udp", "I/O belongs to run loops"),
    ("std::fs", "I/O belongs to run loops"),
    ("std::process", "I/O belongs to run loops"),
    ("std::thread", "I/O belongs to run loops"),
    ("std::env", "configuration is an argument"),
    ("std::io::", "I/O belongs to run loops"),
    ("rand::", "randomness is an argument"),
    ("HashMap", "iteration order would be random"),
    ("HashSet", "iteration order would be random"),
    ("async fn", "a core is synchronous"),
    (".await", "a core is synchronous"),
    ("tracing::", "a core has effects, not logs"),
];

/// The functions that the crate `mesita` has released with a `String` as their error, by module. This list must not grow.
const RELEASED_STRING_ERRORS: &[(&str, &[&str])] = &[
    ("api/security/access", &["check_path", "check_call", "check_roles"]),
    ("api/config/duration", &["parse"]),
    ("api/config/log_receiver", &["parse"]),
    ("api/services/cron", &["new"]),
    ("api/task/docker/parameter", &["parse"]),
    ("api/task/docker/reference", &["check_image"]),
    ("api/task/fetch", &["source"]),
    ("api/security/host_power", &["check_app", "check_pod", "check_call"]),
    ("api/services/jobs", &["parse", "timetable"]),
    ("api/mesos/maintenance", &["check_schedule", "checked_keys"]),
    ("api/marathon/selector", &["parse"]),
    ("api/mesos/mesos_duration", &["parse"]),
    ("api/security/project_scope", &["check_app"]),
    ("api/mesos/quota", &["from_config", "from_guarantee", "from_info", "check_role"]),
    ("api/resources/ranges", &["new"]),
    ("api/resources/value", &["from_f64"]),
    ("api/task/task_labels", &["of", "health", "networks", "selinux_labels", "host_address", "forward_logs"]),
    ("node/membership/snapshots", &["decode"]),
    ("node/sessions", &["find_task"]),
];

/// Lines of a file without its tests.
const FILE_LINES: usize = 600;
/// Lines of a function.
const FUNCTION_LINES: usize = 70;

struct Source {
    /// Below `src/`, without `.rs` and without a closing `/mod` or `/lib`.
    module: String,
    /// Below the crate's root.
    path: String,
    /// Without test modules and comments.
    lines: Vec<(usize, String)>,
}

fn sources() -> Vec<Source> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut found = Vec::new();
    collect(&root.join("src"), &mut found);
    found.sort();
    found
        .into_iter()
        .filter(|path| !is_exempt(path))
        .map(|path| {
            let text = fs::read_to_string(&path).expect("a readable source file");
            let below =
                path.strip_prefix(root.join("src")).expect("below src").to_string_lossy().replace('\\', "/");
            let module =
                below.trim_end_matches(".rs").trim_end_matches("/mod").trim_end_matches("/lib").to_owned();
            Source { module, path: format!("src/{below}"), lines: code_lines(&text) }
        })
        .collect()
}

fn collect(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a readable folder") {
        let path = entry.expect("a readable entry").path();
        if path.is_dir() {
            collect(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// Generated files, and those that hold only tests: `tests.rs`, `…_tests.rs`, anything in a folder `tests`.
fn is_exempt(path: &Path) -> bool {
    let stem = path.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
    stem == "tests"
        || stem.ends_with("_tests")
        || path.components().any(|part| part.as_os_str() == "tests" || part.as_os_str() == "generated")
}

/// Numbered lines without comments, up to the first inline test module.
fn code_lines(text: &str) -> Vec<(usize, String)> {
    let lines: Vec<&str> = text.lines().collect();
    let mut kept = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let opens_tests = line.trim_start().starts_with("#[cfg(test)]")
            && lines
                .get(index + 1)
                .is_some_and(|next| next.contains("mod ") && next.trim_end().ends_with('{'));
        if opens_tests {
            break;
        }
        if !line.trim_start().starts_with("//") {
            kept.push((index + 1, (*line).to_owned()));
        }
    }
    kept
}

fn is_below(path: &str, module: &str) -> bool {
    path.strip_prefix(module).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn is_pure(path: &str) -> bool {
    PURE.iter().any(|module| is_below(path, module)) && !NOT_PURE.iter().any(|module| is_below(path, module))
}

/// What a file imports from this workspace, as paths below `src/`, with their lines. Groups are expanded.
fn imports(source: &Source) -> BTreeSet<(usize, String)> {
    let mut found = BTreeSet::new();
    let text = source.lines.iter().map(|(_, line)| line.as_str()).collect::<Vec<_>>().join("\n");
    let begins_word =
        |at: &usize| !text[..*at].ends_with(|letter: char| letter.is_alphanumeric() || "_:".contains(letter));
    for root in ["crate::", "super::", "mesita_"] {
        for at in text.match_indices(root).map(|(at, _)| at).filter(begins_word) {
            let line = source.lines[text[..at].matches('\n').count()].0;
            open_up("", &text[at..], &mut |path| {
                found.extend(resolve(&source.module, path).map(|path| (line, path)));
            });
        }
    }
    found
}

/// The path below `src/` of something that `module` imports. `None` for a word that only looks like a crate.
fn resolve(module: &str, path: &str) -> Option<String> {
    let mut resolved: Vec<&str> = module.split('/').collect();
    for (index, segment) in path.split_once('/').map(|_| path)?.split('/').enumerate() {
        match (segment, segment.strip_prefix("mesita_")) {
            ("crate", _) => resolved.truncate(1),
            ("super", _) => resolved.truncate(resolved.len() - 1),
            (_, Some(name)) if index == 0 => resolved = vec![name],
            _ => resolved.push(segment),
        }
    }
    Some(resolved.join("/"))
}

/// Calls `each` with every path of an import tree such as `a::{b, c::{d, e}}`.
fn open_up(prefix: &str, tree: &str, each: &mut impl FnMut(&str)) {
    let mut segment = String::new();
    let mut path = prefix.to_owned();
    let mut chars = tree.char_indices();
    while let Some((at, letter)) = chars.next() {
        if letter.is_alphanumeric() || letter == '_' {
            segment.push(letter);
        } else if letter == ':' && tree[at..].starts_with("::") {
            chars.next();
            if !path.is_empty() {
                path.push('/');
            }
            path.push_str(&segment);
            segment.clear();
        } else if letter == '{' {
            for part in split_group(&tree[at + 1..]) {
                open_up(&path, part, each);
            }
            return;
        } else if letter.is_whitespace() && segment.is_empty() {
            continue;
        } else {
            break;
        }
    }
    let whole = if path.is_empty() { segment } else { format!("{path}/{segment}") };
    each(&whole);
}

/// The parts of a brace group, split at its own commas.
fn split_group(text: &str) -> Vec<&str> {
    let mut depth = 0;
    let mut start = 0;
    let mut parts = Vec::new();
    for (at, letter) in text.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' if depth == 0 => {
                parts.push(text[start..at].trim());
                break;
            }
            '}' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(text[start..at].trim());
                start = at + 1;
            }
            _ => {}
        }
    }
    parts.retain(|part| !part.is_empty());
    parts
}

/// Whether code contains a banned name. `.await` must end there, because `.awaited` is a field.
fn names(code: &str, banned: &str) -> bool {
    let is_field = |rest: &str| banned == ".await" && rest.starts_with(char::is_alphanumeric);
    code.match_indices(banned).any(|(at, _)| !is_field(&code[at + banned.len()..]))
}

#[test]
fn pure_modules_are_pure() {
    let (sources, mut wrong) = (sources(), Vec::new());
    for module in PURE {
        assert!(sources.iter().any(|source| is_below(&source.module, module)), "src/{module} does not exist");
    }
    for source in sources.iter().filter(|source| is_pure(&source.module)) {
        for (line, text) in &source.lines {
            let banned = BANNED.iter().filter(|(name, _)| names(text, name));
            wrong.extend(banned.map(|(name, reason)| format!("{}:{line}: {name} ({reason})", source.path)));
        }
        for (line, path) in imports(source).into_iter().filter(|(_, path)| !is_pure(path)) {
            wrong.push(format!("{}:{line}: {path} is not pure", source.path));
        }
    }
    assert!(wrong.is_empty(), "impure names in pure modules:\n{}", wrong.join("\n"));
}

/// For each module of the command line and its library, the siblings that it or its submodules import.
fn imported_siblings(sources: &[Source]) -> BTreeMap<String, BTreeSet<String>> {
    let mut edges: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for source in
        sources.iter().filter(|source| CLIENT_CRATES.iter().any(|name| is_below(&source.module, name)))
    {
        let from: Vec<&str> = source.module.split('/').collect();
        for (_, path) in imports(source) {
            let to: Vec<&str> = path.split('/').collect();
            let shared = from.iter().zip(&to).take_while(|(one, other)| one == other).count();
            if let (1.., Some(from), Some(to)) = (shared, from.get(..=shared), to.get(..=shared)) {
                edges.entry(from.join("/")).or_default().insert(to.join("/"));
            }
        }
    }
    edges
}

#[test]
fn the_command_line_has_no_import_cycles() {
    let mut edges = imported_siblings(&sources());
    assert!(edges.len() > 50, "{} modules import siblings", edges.len());
    // Remove the modules that import nothing that is left, and those that nothing imports. Only cycles remain.
    loop {
        let before = edges.clone();
        edges.retain(|module, imported| {
            imported.retain(|other| before.contains_key(other));
            !imported.is_empty() && before.values().any(|imported| imported.contains(module))
        });
        if edges == before {
            break;
        }
    }
    assert!(edges.is_empty(), "these modules import each other in a circle: {edges:#?}");
}

#[test]
fn only_the_output_module_prints() {
    // The output module removes control characters from foreign text. `demo-web` is a task and not a command.
    let may_print = ["cli/output", "cli/commands/demo_web"];
    let mut wrong = Vec::new();
    for source in sources() {
        if !CLIENT_CRATES.iter().any(|module| is_below(&source.module, module))
            || may_print.iter().any(|module| source.module.starts_with(module))
        {
            continue;
        }
        for (line, text) in &source.lines {
            let prints =
                ["stdout()", "stderr()", "io::stdout", "io::stderr", "print!(", "println!(", ".print()"];
            if prints.iter().any(|name| text.contains(name)) && !text.contains("is_terminal()") {
                wrong.push(format!("{}:{line}: {}", source.path, text.trim()));
            }
        }
    }
    assert!(wrong.is_empty(), "print through src/cli/output:\n{}", wrong.join("\n"));
}

#[test]
fn only_the_linux_module_knows_linux() {
    // The compiler finds Linux's calls in `scripts/check-portable.sh`. It does not find these.
    let banned = ["\"/proc/", "\"/sys/", "\"/dev/shm", "target_os", "os::linux"];
    let mut wrong = Vec::new();
    // The paths in manifests are those of containers, on whichever system the export runs.
    let is_allowed = |module: &str| is_below(module, "os/linux") || is_below(module, "kubernetes/volumes");
    for source in sources().iter().filter(|source| !is_allowed(&source.module)) {
        let lines = source.lines.iter().filter(|(_, text)| banned.iter().any(|name| text.contains(name)));
        wrong.extend(lines.map(|(line, text)| format!("{}:{line}: {}", source.path, text.trim())));
    }
    assert!(wrong.is_empty(), "move these into src/os/linux, with a fallback:\n{}", wrong.join("\n"));
}

/// The names of the `pub` functions of a file whose error is a `String`. `unreachable_pub` ensures that other crates see them.
fn string_errors(source: &Source) -> Vec<String> {
    let text = source.lines.iter().map(|(_, line)| line.as_str()).collect::<Vec<_>>().join("\n");
    let signature = r"pub (?:async |const )?fn (\w+)(?:[^{;]|; )*-> [\w:<]*Result<(?:[^{;]|; )*,\s+String,?\s*>\s+(?:\{|where)";
    static PATTERN: OnceLock<Regex> = OnceLock::new();
    let pattern = PATTERN.get_or_init(|| Regex::new(signature).expect("a valid pattern"));
    pattern.captures_iter(&text).map(|found| found[1].to_owned()).collect()
}

#[test]
fn errors_that_cross_a_crate_are_types() {
    let mut wrong = Vec::new();
    for source in sources().iter().filter(|source| !is_below(&source.module, "sim")) {
        let released = RELEASED_STRING_ERRORS.iter().find(|(module, _)| *module == source.module);
        let (found, released) = (string_errors(source), released.map_or(&[][..], |(_, names)| names));
        if found != released {
            wrong.push(format!("{}: {found:?}, but released are {released:?}", source.path));
        }
    }
    assert!(wrong.is_empty(), "give these an error type, or make them pub(crate):\n{}", wrong.join("\n"));
}

#[test]
fn files_and_functions_stay_small() {
    let mut wrong = Vec::new();
    for source in sources() {
        let lines = source.lines.last().map_or(0, |(number, _)| *number);
        if lines > FILE_LINES {
            wrong.push(format!("{}: {lines} lines, at most {FILE_LINES}: divide it", source.path));
        }
        for (name, lines) in functions(&source).into_iter().filter(|(_, lines)| *lines > FUNCTION_LINES) {
            wrong.push(format!("{}: fn {name} has {lines} lines, at most {FUNCTION_LINES}", source.path));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Functions of a formatted file with their lengths: a body ends at a brace in the column of `fn`.
fn functions(source: &Source) -> Vec<(String, usize)> {
    let mut found = Vec::new();
    for (position, (start, line)) in source.lines.iter().enumerate() {
        let code = line.trim_start();
        let indent = line.len() - code.len();
        let is_function = code.starts_with("fn ")
            || (code.contains(" fn ")
                && (code.starts_with("pub") || code.starts_with("async") || code.starts_with("const")));
        if !is_function {
            continue;
        }
        let name: String = code
            .split("fn ")
            .nth(1)
            .unwrap_or_default()
            .chars()
            .take_while(|letter| letter.is_alphanumeric() || *letter == '_')
            .collect();
        let closing = format!("{}}}", " ".repeat(indent));
        let end = source.lines[position + 1..]
            .iter()
            .take_while(|(_, next)| next.len() - next.trim_start().len() >= indent || next.trim().is_empty())
            .find(|(_, next)| *next == closing)
            .map_or(*start, |(number, _)| *number);
        found.push((name, end - start + 1));
    }
    found
}

#[test]
fn the_harness_of_the_end_to_end_tests_sees_all_of_them() {
    // The compiler drops a function with Rust's own attribute in silence there, and these macros use that one.
    let mut files = Vec::new();
    collect(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e"), &mut files);
    assert!(files.len() > 50, "{files:?}");
    files.retain(|path| {
        let text = fs::read_to_string(path).expect("a readable source file");
        text.contains("::test]") || text.contains("::test(")
    });
    assert!(files.is_empty(), "use a plain #[test] in {files:?}, with a runtime inside of it");
}

#[test]
fn each_listed_slow_test_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let list = fs::read_to_string(root.join("tests/slow.txt")).expect("the list");
    for name in list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (module, function) = match name.rsplit_once("::") {
            Some((module, function)) => (format!("tests/e2e/{}", module.replace("::", "/")), function),
            None => ("src/sim/tests/sim".to_owned(), name),
        };
        let defines_it = |suffix| {
            let text = fs::read_to_string(root.join(format!("{module}{suffix}")));
            text.is_ok_and(|text| text.contains(&format!("fn {function}(")))
        };
        assert!(defines_it(".rs") || defines_it("/mod.rs"), "tests/slow.txt lists the unknown test {name}");
    }
}

#[test]
fn the_rules_bite() {
    let lines = |text: &str| Source {
        module: "master/core/x".into(),
        path: "src/master/core/x.rs".into(),
        lines: code_lines(text),
    };
    let text =
        "use mesita_api::{v1,\n interfaces::{A, B}};\nuse super::super::run::Handle;\nuse crate::core::Y;\n";
    let found: Vec<String> = imports(&lines(text)).into_iter().map(|(_, path)| path).collect();
    assert_eq!(
        found,
        ["api/interfaces/A", "api/interfaces/B", "api/v1", "master/run/Handle", "master/core/Y"]
    );
    assert_eq!(found.iter().map(|path| is_pure(path)).collect::<Vec<_>>(), [false, false, true, false, true]);
    let signatures = [
        "pub async fn a(\n    x: [u8; 4],\n) -> Result<(), String> {",
        "pub(crate) fn b() -> Result<(), String> {",
        "pub fn c() -> Result<BTreeMap<u8, String>> {",
    ];
    assert_eq!(string_errors(&lines(&signatures.join("\n"))), ["a"]);
    let long = format!("fn long() {{\n{}}}\n", "    work();\n".repeat(80));
    assert_eq!(functions(&lines(&long)), [("long".to_owned(), 82)]);
    assert_eq!(code_lines("a();\n#[cfg(test)]\nmod tests {\n    use tokio;\n}\n").len(), 1);
}

/// The walks through the code name modules and items as `crate::module::item`.
#[test]
fn the_documentation_names_code_that_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let pages =
        ["architecture", "walks"].map(|name| fs::read_to_string(root.join(format!("docs/{name}.md"))));
    let text = pages.map(|page| page.expect("readable")).join("\n").replace("```", "");
    let is_path = |span: &&str| {
        span.contains("::") && span.chars().all(|letter| letter.is_alphanumeric() || "_:".contains(letter))
    };
    let spans: Vec<&str> = text.split('`').skip(1).step_by(2).filter(is_path).collect();
    let exists = |span: &str| {
        let (module, item) = span.rsplit_once("::").expect("a path");
        let path = root.join("src").join(module.replace("::", "/"));
        let files = [path.with_extension("rs"), path.join("mod.rs"), path.join("lib.rs")];
        let code = files.iter().find_map(|file| fs::read_to_string(file).ok()).unwrap_or_default();
        let is_function = item.starts_with(char::is_lowercase);
        let forms = if is_function {
            vec![format!("fn {item}"), format!("mod {item};")]
        } else {
            vec![item.to_owned()]
        };
        forms.iter().any(|form| code.contains(form))
    };
    let missing: Vec<_> = spans.iter().filter(|span| !exists(span)).collect();
    assert!(missing.is_empty(), "the documentation names {missing:#?}, which do not exist");
    assert!(spans.len() > 100, "{} paths are named", spans.len());
}

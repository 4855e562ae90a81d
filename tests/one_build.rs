//! Tests that `cargo run`, `cargo test` and `cargo test -p CRATE` share a single build. `src/testing/features` explains
//! how. Also tests what a project compiles if it depends on the library.

use std::collections::BTreeSet;
use std::process::Command;

/// Features that change what the user's own code does, by their crates.
const INTRUSIVE_FEATURES: [(&str, &[&str]); 7] = [
    ("serde_json", &["preserve_order", "float_roundtrip", "arbitrary_precision", "unbounded_depth"]),
    ("rustls", &["ring", "aws_lc_rs", "custom-provider", "fips", "prefer-post-quantum"]),
    ("toml", &["preserve_order"]),
    ("log", &["max_level_", "release_max_level_"]),
    ("tracing", &["max_level_", "release_max_level_", "log"]),
    ("flate2", &["zlib"]),
    ("mimalloc", &["override"]),
];

/// The packages of a build, each as "NAME VERSION [FEATURES]". One that build scripts use with other features than the
/// program appears twice.
fn packages(arguments: &[&str]) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--frozen", "--prefix=none", "--format={p} [{f}]"]).args(arguments);
    let output = cargo.current_dir(env!("CARGO_MANIFEST_DIR")).output().expect("Cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines()
        .filter(|line| !line.is_empty())
        .map(|line| line.trim_end_matches(" (*)").to_owned())
        .collect()
}

/// The packages that the library adds to a project's build, with the feature that Compose tests need.
fn packages_of_library() -> BTreeSet<String> {
    packages(&["--edges=normal", "-p", "mesita", "--no-default-features", "--features=compose"])
}

#[test]
fn the_library_enables_no_feature_that_changes_the_code_of_its_user() {
    let packages = packages_of_library();
    assert!(packages.iter().any(|package| package.starts_with("rustls ")), "{packages:?}");
    for (name, intrusive) in INTRUSIVE_FEATURES {
        for package in packages.iter().filter(|package| package.split(' ').next() == Some(name)) {
            let (_, features) = package.rsplit_once('[').expect("a list of features");
            let is_intrusive = |feature: &str| intrusive.iter().any(|start| feature.starts_with(start));
            assert!(!features.split(',').any(is_intrusive), "{package}");
        }
    }
}

#[test]
fn the_library_does_not_compile_what_only_servers_need() {
    let names = String::from_iter(packages_of_library());
    assert!(names.contains("mesita-testkit "), "{names}");
    for name in ["mesita-ingress", "mesita-transport", "mesita-volumes"] {
        assert!(!names.contains(name), "{name} is a dependency");
    }
}

#[test]
fn a_client_is_built_without_the_node() {
    let needs_node = |name| {
        let needed = packages(&["--edges=no-dev", "-p", name]);
        needed.iter().any(|package| package.starts_with("mesita-node "))
    };
    assert!(!needs_node("mesita-client"));
    assert!(!needs_node("mesita-images"));
    assert!(needs_node("mesita-cli"));
}

#[test]
fn all_commands_give_a_package_the_same_features() {
    let of_all_tests = packages(&[]);
    let members = packages(&["--depth=0"]);
    assert!(members.len() > 20, "{members:?}");
    let names = members.iter().filter_map(|member| member.split(' ').next());
    // These two have no tests.
    let names = names.filter(|name| !["mesita-features", "mesita-testing"].contains(name));
    let mut builds = vec![("cargo run".to_owned(), packages(&["--edges=no-dev"]))];
    builds.extend(names.map(|name| (format!("cargo test -p {name}"), packages(&["-p", name]))));
    let differences = builds.iter().flat_map(|(command, build)| {
        build.difference(&of_all_tests).map(move |package| format!("{command} compiles {package}"))
    });
    let differences = Vec::from_iter(differences).join("\n");
    assert!(
        differences.is_empty(),
        "{differences}\n`cargo test` uses other features: add them to src/testing/features/Cargo.toml, or for a \
         crate of ours to the dev-dependencies"
    );
}

//! Redirects a build to the test's versions of base images that other services in the project build.
//!
//! An image built for a test does not get its usual name, because that name belongs to the developer's image. Without
//! this redirection, `FROM shop-base` would find the developer's image, or none at all.

use std::collections::{BTreeMap, BTreeSet};

use mesita_api::docker::with_tag;
use mesita_compose::reader::model::{Build, BuildContext, Dockerfile, NamedContext};

const IMAGE_CONTEXT: &str = "docker-image://";

/// Replaces the usual names in a build. `names` has the test's name for each. Reads the Dockerfile, and so blocks.
pub(super) fn redirect(build: &mut Build, names: &BTreeMap<String, String>) {
    for context in build.named_contexts.values_mut() {
        if let NamedContext::Address(address) = context
            && let Some(own) =
                address.strip_prefix(IMAGE_CONTEXT).and_then(|image| names.get(&with_tag(image)))
        {
            *address = format!("{IMAGE_CONTEXT}{own}");
        }
    }
    let text = match (&build.context, &build.dockerfile) {
        (_, Dockerfile::Inline(text)) => text.clone(),
        // The build reports a Dockerfile that cannot be read.
        (BuildContext::Folder(context), Dockerfile::Path(path)) => {
            std::fs::read_to_string(context.join(path)).unwrap_or_default()
        }
        (BuildContext::Remote(_), Dockerfile::Path(_)) => return,
    };
    // A named context takes the place of the image with its name.
    let contexts = build.named_contexts.keys().cloned().collect();
    let rewritten = rewrite(&text, &build.args, contexts, names);
    if rewritten != text {
        build.dockerfile = Dockerfile::Inline(rewritten);
    }
}

/// Replaces the images after `FROM` and `from=`. `shadowed` has the names that mean something other than an image.
fn rewrite(
    dockerfile: &str,
    arguments: &BTreeMap<String, String>,
    mut shadowed: BTreeSet<String>,
    names: &BTreeMap<String, String>,
) -> String {
    let mut variables = arguments.clone();
    let mut rewritten = String::new();
    for line in dockerfile.split_inclusive('\n') {
        let words = Vec::from_iter(line.split_whitespace());
        let operands = Vec::from_iter(words.iter().skip(1).copied().filter(|word| !word.starts_with("--")));
        let instruction = words.first().map(|word| word.to_ascii_uppercase()).unwrap_or_default();
        let flags = words.iter().filter(|word| word.starts_with("--")).flat_map(|word| word[2..].split(','));
        let mut images =
            Vec::from_iter(flags.filter_map(|flag| Some(("from=", flag.strip_prefix("from=")?))));
        if let ("FROM", Some(image)) = (instruction.as_str(), operands.first()) {
            images.push(("", image));
        }
        let mut line = line.to_owned();
        for (before, written) in images {
            let image = expand(written, &variables);
            if let Some(own) = names.get(&with_tag(&image)).filter(|_| !shadowed.contains(&image)) {
                line = replace_word(&line, &format!("{before}{written}"), &format!("{before}{own}"));
            }
        }
        rewritten += &line;
        match (instruction.as_str(), &operands[..]) {
            ("FROM", [_, _as, stage]) => _ = shadowed.insert((*stage).to_owned()),
            ("ARG", _) => {
                for (name, default) in operands.iter().filter_map(|operand| operand.split_once('=')) {
                    let default = expand(default.trim_matches(['"', '\'']), &variables);
                    variables.entry(name.to_owned()).or_insert(default);
                }
            }
            _ => {}
        }
    }
    rewritten
}

/// Replaces the first occurrence that is not a part of a longer name.
fn replace_word(line: &str, old: &str, new: &str) -> String {
    let is_separator = |letter: char| letter.is_whitespace() || letter == ',';
    let is_whole = |at: &usize| {
        let (before, after) = (&line[..*at], &line[at + old.len()..]);
        (before.ends_with(is_separator) || before.ends_with(" --"))
            && after.chars().next().is_none_or(is_separator)
    };
    match line.match_indices(old).map(|(at, _)| at).find(is_whole) {
        Some(at) => format!("{}{new}{}", &line[..at], &line[at + old.len()..]),
        None => line.to_owned(),
    }
}

/// Expands `$NAME`, `${NAME}` and `${NAME:-DEFAULT}`.
fn expand(text: &str, variables: &BTreeMap<String, String>) -> String {
    let mut parts = text.split('$');
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let braced = part.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let (inside, rest) = braced.unwrap_or_else(|| part.split_at(end.unwrap_or(part.len())));
        let (name, default) = inside.split_once(":-").unwrap_or((inside, ""));
        expanded += variables.get(name).filter(|value| !value.is_empty()).map_or(default, String::as_str);
        expanded += rest;
    }
    expanded
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(dockerfile: &str) -> String {
        let names = BTreeMap::from([("base:latest".to_owned(), "base:test".to_owned())]);
        let arguments = BTreeMap::from([("GIVEN".to_owned(), "base".to_owned())]);
        rewrite(dockerfile, &arguments, BTreeSet::new(), &names)
    }

    #[test]
    fn each_way_to_name_a_base_leads_to_the_image_of_the_test() {
        for (dockerfile, expected) in [
            ("from base", "from base:test"),
            (
                "FROM --platform=linux/amd64 base:latest AS base\r\n",
                "FROM --platform=linux/amd64 base:test AS base\r\n",
            ),
            ("ARG GIVEN=other\nFROM $GIVEN", "ARG GIVEN=other\nFROM base:test"),
            ("ARG N=\"base\"\nFROM ${N}:${TAG:-latest}", "ARG N=\"base\"\nFROM base:test"),
            ("COPY --from=base /base /", "COPY --from=base:test /base /"),
            (
                "RUN --mount=type=bind,from=base,target=/b ls",
                "RUN --mount=type=bind,from=base:test,target=/b ls",
            ),
        ] {
            assert_eq!(rewritten(dockerfile), expected);
        }
    }

    #[test]
    fn stages_other_tags_and_other_words_stay() {
        let dockerfile = "FROM base:1 AS base\nUSER base\nFROM base\nCOPY --from=base / /\nFROM database\n";
        assert_eq!(rewritten(dockerfile), dockerfile);
    }
}

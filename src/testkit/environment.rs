//! The environment variables that direct the `mesita` commands inside a test to its isolated project.

use std::path::PathBuf;

use mesita_project::running_test::{ISOLATED_IMAGES_VARIABLE, ISOLATED_PROJECT_VARIABLE};
use serde_json::json;

use super::error::ProjectError;
use super::project::Project;

/// Environment variables by name.
pub type Variables = Vec<(String, String)>;

/// Returns the variables with the name, files and images of an isolated project.
///
/// # Errors
/// Returns an error if the project's files no longer exist.
pub fn project_variables(project: &Project) -> Result<Variables, ProjectError> {
    let mut variables = vec![
        ("COMPOSE_PROJECT_NAME".to_owned(), project.name().to_owned()),
        (ISOLATED_PROJECT_VARIABLE.to_owned(), project.name().to_owned()),
        (ISOLATED_IMAGES_VARIABLE.to_owned(), json!(project.images).to_string()),
    ];
    variables.extend(file_variables(&project.definitions().options.paths()?));
    Ok(variables)
}

/// Returns the variables that make a command read these Compose files. Returns none if one of them is a pipe, which can be
/// read only once.
#[must_use]
pub fn file_variables(files: &[PathBuf]) -> Variables {
    if files.is_empty() || !files.iter().all(|file| file.is_file()) {
        return Vec::new();
    }
    let files = Vec::from_iter(files.iter().map(|file| file.to_string_lossy()));
    let separator = if files.iter().any(|file| file.contains(':')) { "\n" } else { ":" };
    vec![
        ("COMPOSE_FILE".to_owned(), files.join(separator)),
        ("COMPOSE_PATH_SEPARATOR".to_owned(), separator.to_owned()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_separator_is_not_part_of_any_path() {
        let folder = tempfile::tempdir().expect("a directory");
        let [plain, with_colon] = ["a.yaml", "12:00.yaml"].map(|name| folder.path().join(name));
        for (second, separator) in [(&plain, ":"), (&with_colon, "\n")] {
            std::fs::write(second, "").expect("written");
            let variables = file_variables(&[plain.clone(), second.clone()]);
            assert_eq!(variables[0].1, format!("{}{separator}{}", plain.display(), second.display()));
            assert_eq!(variables[1].1, separator);
        }
        assert_eq!(file_variables(&[plain, "/dev/null".into()]), []);
    }
}

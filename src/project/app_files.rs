//! Reads app files.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use mesita_base::text;
use mesita_client::local::{folder, pipes};
use mesita_client::{ClientError, Result};
use mesita_compose::reader::read_document;
use serde_json::Value;

/// Maximum size of an app file, in bytes. A typical app needs a few hundred.
const MAX_FILE_BYTES: u64 = 4 * 1024 * 1024;

/// Reads the apps and pods of all files, in order. Each file is JSON or YAML, and holds an app, a pod, a list of them, or
/// a group.
///
/// # Errors
/// A file cannot be read, or an app in it is not valid. The message names the file, the place and the most similar
/// valid key.
pub fn read(paths: &[PathBuf]) -> Result<Vec<Value>> {
    let mut apps: Vec<Value> = Vec::new();
    for path in paths {
        let text = text_of(path)?;
        let folder = folder_of(path)?;
        let document = read_document(path, &text).map_err(|found| folder::problems(&found))?;
        for app in mesita_definitions::files::definitions(&document, &folder)
            .map_err(|problem| ClientError::usage(format!("{}: {problem}", path.display())))?
        {
            if let Some(twin) = apps.iter().find(|other| other["id"] == app["id"]) {
                return Err(ClientError::usage(format!(
                    "{}: the app {} is defined twice",
                    path.display(),
                    twin["id"]
                )));
            }
            apps.push(app);
        }
    }
    Ok(apps)
}

/// Warns if an update of an app or a pod could run two servers on the same data directory, or if a label has no effect.
pub fn warnings(apps: &[Value]) -> Vec<String> {
    let parsed = apps.iter().filter_map(|app| mesita_definitions::AppSpec::of_document(app).ok());
    let warnings = parsed.flat_map(|app| {
        let found = mesita_definitions::overlap_warning(&app)
            .into_iter()
            .chain(mesita_definitions::virtual_address_warning(&app));
        found.map(|warning| format!("{}: {warning}", app.id())).collect::<Vec<_>>()
    });
    warnings.collect()
}

/// The directory at which relative paths in a file start.
fn folder_of(path: &Path) -> Result<PathBuf> {
    let folder =
        path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."));
    fs::canonicalize(folder).map_err(|error| ClientError::usage(format!("{}: {error}", folder.display())))
}

/// Reads a text file.
///
/// # Errors
/// The file cannot be read, is too large, or has no text.
pub fn text_of(path: &Path) -> Result<String> {
    let failed = |what: String| ClientError::usage(format!("{}: {what}", path.display()));
    let size = fs::metadata(path).map_err(|error| failed(error.to_string()))?.len();
    if size > MAX_FILE_BYTES {
        return Err(failed(format!("it has {size} bytes, and at most {MAX_FILE_BYTES} are allowed")));
    }
    let mut bytes = Vec::new();
    let read = pipes::open(path).and_then(|mut file| file.read_to_end(&mut bytes));
    read.map_err(|error| failed(error.to_string()))?;
    text::decode(&bytes).map_err(|problem| failed(problem.to_owned()))
}

/// The IDs of the apps.
pub fn ids(apps: &[Value]) -> Vec<String> {
    apps.iter().filter_map(|app| app["id"].as_str().map(str::to_owned)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_file_is_named() {
        let error = read(&[PathBuf::from("no/such.json")]).expect_err("no such file");
        assert!(error.message.contains("no/such.json"), "{error}");
    }
}

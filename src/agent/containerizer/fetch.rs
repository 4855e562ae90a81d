//! Fetches `command.uris` into the sandbox (Mesos fetcher): copies local files, downloads remote files, and extracts
//! archives.

use std::fs::{self, File};
use std::io::{self, BufReader, Read as _};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use bzip2::bufread::MultiBzDecoder;
use flate2::read::MultiGzDecoder;
use lzma_rust2::XzReader;
use mesita_api::fetch::{ArchiveFormat, Origin, Source, source};
use mesita_api::v1::command_info::Uri;
use mesita_base::text::url_without_password;
use mesita_crypto::proxy;
use mesita_os::as_user;
use mesita_os::users::Account;
use tokio::sync::oneshot;

use super::download::download;
use super::extract::UnpackTarget;
use super::fetch_cache::{FetchCache, MAX_CACHE_BYTES};
use super::fetch_error::FetchError;
use crate::core::container::LaunchFailure;

/// Maximum number of bytes that come out of an archive, so that a harmful one ends.
const MAX_UNPACKED_BYTES: u64 = 100 << 30;
/// Largest dictionary of an xz archive in MiB, which the agent keeps in memory. `xz -9` needs as much, but an archive
/// can ask for 4 GiB.
const MAX_XZ_DICTIONARY_MIB: u32 = 64;
/// Most memory for unpacking an xz archive, in KiB. Beside the dictionary, the decoder needs about 100 KiB.
const MAX_XZ_MEMORY_KIB: u32 = (MAX_XZ_DICTIONARY_MIB + 1) * 1024;

/// Copies or downloads the file of every uri. Reads the files of this machine as `account`. Downloads end early if the
/// sender of `cancelled` is dropped. `cache` is the directory of the [`FetchCache`].
///
/// # Errors
/// A file cannot be fetched; the text names its uri and the reason.
pub(super) fn fetch(
    uris: &[Uri],
    sandbox: &Path,
    cache: &Path,
    account: Option<Account>,
    cancelled: &mut oneshot::Receiver<()>,
) -> Result<(), LaunchFailure> {
    uris.iter().try_for_each(|uri| {
        fetch_one(uri, sandbox, cache, account, cancelled).map_err(|why| failed(uri, &why))
    })
}

/// Unpacks the archives among the fetched files, with the rights of `account`, which must own the sandbox. So the links
/// in an archive lead to nothing that the task could not change itself.
///
/// # Errors
/// An archive cannot be unpacked; the text names its uri and the reason.
pub(super) fn unpack(uris: &[Uri], sandbox: &Path, account: Option<Account>) -> Result<(), LaunchFailure> {
    uris.iter().try_for_each(|uri| {
        let Source { name, archive, .. } = source_of(uri).map_err(|why| failed(uri, &why))?;
        let Some(format) = archive else { return Ok(()) };
        let unpacked = as_user::with_rights_of(account, || unpack_one(&sandbox.join(&name), format, sandbox));
        unpacked.map_err(|error| failed(uri, &FetchError::Unpack { error }))
    })
}

fn failed(uri: &Uri, problem: &FetchError) -> LaunchFailure {
    LaunchFailure::Prepare(format!("Failed to fetch {:?}: {problem}", url_without_password(&uri.value)))
}

fn source_of(uri: &Uri) -> Result<Source, FetchError> {
    let (executable, extract) = (uri.executable.unwrap_or(false), uri.extract.unwrap_or(true));
    source(&uri.value, uri.output_file.as_deref(), executable, extract).map_err(FetchError::InvalidUri)
}

fn fetch_one(
    uri: &Uri,
    sandbox: &Path,
    cache: &Path,
    account: Option<Account>,
    cancelled: &mut oneshot::Receiver<()>,
) -> Result<(), FetchError> {
    let Source { origin, name, .. } = source_of(uri)?;
    let target = sandbox.join(&name);
    if let Some(parent) = target.parent() {
        fs::create_dir_all(parent)?;
    }
    match origin {
        Origin::File(path) => {
            // Open the file as the task's user, so that a task cannot obtain files that only the agent may read.
            let copied = as_user::open(&path, account)
                .and_then(|mut source| io::copy(&mut source, &mut File::create(&target)?));
            copied.map_err(|error| FetchError::LocalFile { path, error })?;
        }
        Origin::Url(url) => {
            let created = File::options().read(true).write(true).create(true).truncate(true).open(&target);
            let mut file = created?;
            let get =
                |file: &mut File, cancelled: &mut _| download(&url, &proxy::configured(), file, cancelled);
            if uri.cache() {
                let key = format!("{:?} {url}", account.map(|account| account.uid));
                FetchCache { directory: cache, max_bytes: MAX_CACHE_BYTES }
                    .fill(&key, &mut file, cancelled, get)?;
            } else {
                get(&mut file, cancelled)?;
            }
        }
    }
    if uri.executable.unwrap_or(false) {
        fs::set_permissions(&target, fs::Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// Unpacks an archive into the sandbox. The archive stays there, as in Mesos.
fn unpack_one(archive: &Path, format: ArchiveFormat, sandbox: &Path) -> io::Result<()> {
    let file = BufReader::new(File::open(archive)?);
    let target = UnpackTarget { path: sandbox.to_owned(), is_renamed: false, owner: None };
    match format {
        ArchiveFormat::Tar => target.write(file.take(MAX_UNPACKED_BYTES)),
        ArchiveFormat::TarGzip => target.write(MultiGzDecoder::new(file).take(MAX_UNPACKED_BYTES)),
        ArchiveFormat::TarBzip2 => target.write(MultiBzDecoder::new(file).take(MAX_UNPACKED_BYTES)),
        ArchiveFormat::TarXz => {
            let content = XzReader::new_mem_limit(file, true, MAX_XZ_MEMORY_KIB);
            target.write(content.take(MAX_UNPACKED_BYTES)).map_err(explain_xz)
        }
        ArchiveFormat::Zip => target.write_zip(file, MAX_UNPACKED_BYTES),
        ArchiveFormat::Gzip => {
            let name = archive.file_stem().ok_or(io::ErrorKind::InvalidInput)?;
            let mut content = MultiGzDecoder::new(file).take(MAX_UNPACKED_BYTES);
            io::copy(&mut content, &mut File::create(sandbox.join(name))?).map(drop)
        }
    }
}

/// Says what to do about an xz archive that needs too much memory.
fn explain_xz(error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::OutOfMemory {
        return error;
    }
    let problem = format!(
        "its xz dictionary is larger than {MAX_XZ_DICTIONARY_MIB} MiB; compress it with `xz -9` or a lower \
         level"
    );
    io::Error::new(io::ErrorKind::OutOfMemory, problem)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    fn uri(value: &str, output: Option<&str>) -> Uri {
        Uri { value: value.to_owned(), output_file: output.map(str::to_owned), ..Uri::default() }
    }

    /// Fetches local files.
    fn fetch(uris: &[Uri], sandbox: &Path, account: Option<Account>) -> Result<(), LaunchFailure> {
        let (_waiting, mut cancelled) = oneshot::channel();
        super::fetch(uris, sandbox, Path::new("unused"), account, &mut cancelled)
    }

    #[test]
    fn local_files_come_and_nothing_leaves_the_sandbox() {
        let folder = tempfile::tempdir().expect("a directory");
        let sandbox = folder.path().join("sandbox");
        fs::create_dir(&sandbox).expect("made");
        let source = folder.path().join("tool.sh");
        fs::write(&source, "echo").expect("written");
        let source = source.display().to_string();
        let run = Uri { executable: Some(true), ..uri(&source, Some("bin/tool")) };
        fetch(&[uri(&format!("file://{source}"), None), run], &sandbox, None).expect("fetched");
        assert!(sandbox.join("tool.sh").exists());
        let mode = fs::metadata(sandbox.join("bin/tool")).expect("there").permissions().mode();
        assert_eq!(mode & 0o111, 0o111);
        for (value, output) in [
            (source.as_str(), Some("../x")),
            (source.as_str(), Some("/x")),
            (source.as_str(), Some("")),
            (source.as_str(), Some(".")),
            ("/no/such/file", None),
            ("/dev/zero", None),
            ("/dev", None),
            ("relative", None),
            ("", None),
        ] {
            let error = fetch(&[uri(value, output)], &sandbox, None).expect_err(value);
            assert!(
                matches!(&error, LaunchFailure::Prepare(text) if text.contains("Failed to fetch")),
                "{error}"
            );
        }
        assert!(!folder.path().join("x").exists());
        // A file that the task's user may not read is not fetched.
        let secret = folder.path().join("secret");
        fs::write(&secret, "hidden").expect("written");
        fs::set_permissions(&secret, fs::Permissions::from_mode(0o600)).expect("changed");
        let nobody = Account { uid: 65_534, gid: 65_534 };
        let name = secret.display().to_string();
        assert!(fetch(&[uri(&name, None)], &sandbox, Some(nobody)).is_err());
        assert!(!sandbox.join("secret").exists());
    }

    /// An archive with the file `bin/run`.
    fn archive() -> Vec<u8> {
        let mut header = tar::Header::new_gnu();
        header.set_size(4);
        header.set_mode(0o755);
        let mut archive = tar::Builder::new(Vec::new());
        archive.append_data(&mut header, "bin/run", &b"echo"[..]).expect("added");
        archive.into_inner().expect("complete")
    }

    /// The same file in an archive that `xz` has compressed.
    const TAR_XZ: &str = "/Td6WFoAAATm1rRGAgAhAQwAAACPmEGc4Af/AEFdADEaShsJroH7Z0G2zCCzCfGvoL7iU6i66fFxCeBz\
        ScqZ/LuRhvu9F1R7BY6VeoOFSI2RVrn1KvEXx9cdI1KxbOYAAAAAAH4MC1bQc2IcAAFdgBAAAAD5KLqS\
        scRn+wIAAAAABFla";

    fn zipped(name: &str, content: &[u8]) -> Vec<u8> {
        let mut archive = zip::ZipWriter::new(io::Cursor::new(Vec::new()));
        archive.start_file(name, zip::write::SimpleFileOptions::default()).expect("added");
        archive.write_all(content).expect("written");
        archive.finish().expect("complete").into_inner()
    }

    fn bzipped(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
        encoder.write_all(bytes).expect("written");
        encoder.finish().expect("complete")
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).expect("written");
        encoder.finish().expect("complete")
    }

    #[test]
    fn archives_are_unpacked_beside_themselves() {
        for (name, content, unpacked) in [
            ("a.tar", archive(), "bin/run"),
            ("a.tgz", gzip(&archive()), "bin/run"),
            ("a.tar.bz2", bzipped(&archive()), "bin/run"),
            ("a.txz", STANDARD.decode(TAR_XZ).expect("base64"), "bin/run"),
            ("a.zip", zipped("bin/run", b"echo"), "bin/run"),
            ("run.gz", gzip(b"echo"), "run"),
        ] {
            let folder = tempfile::tempdir().expect("a directory");
            let sandbox = folder.path().join("sandbox");
            fs::create_dir(&sandbox).expect("made");
            let source = folder.path().join(name);
            fs::write(&source, content).expect("written");
            let source = source.display().to_string();
            let kept = Uri { extract: Some(false), ..uri(&source, None) };
            fetch(std::slice::from_ref(&kept), &sandbox, None).expect("fetched");
            unpack(&[kept], &sandbox, None).expect("nothing to do");
            assert!(sandbox.join(name).exists() && !sandbox.join(unpacked).exists(), "{name}");
            unpack(&[uri(&source, None)], &sandbox, None).expect("unpacked");
            assert_eq!(fs::read(sandbox.join(unpacked)).expect("there"), b"echo", "{name}");
            assert!(sandbox.join(name).exists(), "as in Mesos");
            fs::write(sandbox.join(name), "damaged").expect("written");
            let problem = unpack(&[uri(&source, None)], &sandbox, None).expect_err("damaged");
            assert!(problem.to_string().contains("cannot extract the archive"), "{problem}");
        }
    }

    #[test]
    fn an_xz_archive_takes_little_memory() {
        let sandbox = tempfile::tempdir().expect("a directory");
        let path = sandbox.path().join("a.txz");
        // The codes for dictionaries of 64 MiB, 96 MiB and 4 GiB, and the checksums of the headers with them.
        for (dictionary, checksum, is_refused) in [
            (28, [0x10, 0xcf, 0x58, 0xcc], false),
            (29, [0x75, 0xa8, 0xe4, 0x74], true),
            (40, [0xe6, 0xa0, 0x11, 0xb3], true),
        ] {
            let mut archive = STANDARD.decode(TAR_XZ).expect("base64");
            archive[16] = dictionary;
            archive[20..24].copy_from_slice(&checksum);
            fs::write(&path, archive).expect("written");
            let unpacked = unpack_one(&path, ArchiveFormat::TarXz, sandbox.path());
            let problem = unpacked.err().map(|error| error.to_string()).unwrap_or_default();
            assert_eq!(problem.contains("larger than 64 MiB"), is_refused, "{dictionary}: {problem}");
            assert_eq!(problem.is_empty(), !is_refused, "{dictionary}: {problem}");
        }
    }

    #[test]
    #[ignore = "needs root; scripts/test.sh runs it as root"]
    fn as_root_an_archive_acts_with_the_rights_of_the_task() {
        let nobody = Account { uid: 65_534, gid: 65_534 };
        let folder = tempfile::tempdir().expect("a directory");
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).expect("changed");
        let sandbox = folder.path().join("sandbox");
        fs::create_dir(&sandbox).expect("made");
        fs::write(sandbox.join("a.tar"), archive()).expect("written");
        let archive = [uri("/a.tar", None)];
        assert!(unpack(&archive, &sandbox, Some(nobody)).is_err(), "the sandbox belongs to root");
        std::os::unix::fs::chown(&sandbox, Some(nobody.uid), Some(nobody.gid)).expect("changed");
        unpack(&archive, &sandbox, Some(nobody)).expect("unpacked");
        let owner =
            std::os::unix::fs::MetadataExt::uid(&fs::metadata(sandbox.join("bin/run")).expect("there"));
        assert_eq!(owner, nobody.uid);
    }
}

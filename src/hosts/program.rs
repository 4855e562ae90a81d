//! The definition of a program that runs on virtual hosts.

use std::ffi::{OsStr, OsString};
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use crate::command::Invocation;
use crate::core::addresses;
use crate::core::placeholders::fill;
use crate::core::placement::{Request, replica_name};
use crate::error::HostError;
use crate::machine::DISK_VARIABLE;
use crate::readiness::Readiness;
use crate::replica::Definition;

/// The test's variables that every program and command receives.
const PASSED_VARIABLES: [&str; 4] = ["PATH", "LD_LIBRARY_PATH", "RUST_LOG", "RUST_BACKTRACE"];
/// Tells instrumented programs where to write coverage data.
const COVERAGE_VARIABLE: &str = "LLVM_PROFILE_FILE";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// A program to run on virtual hosts, with [`Hosts::run`](crate::Hosts::run).
///
/// In arguments, variable values, files and readiness checks, `{replica}` is replaced with the replica's number (from
/// 1), `{name}` with its name (such as `db-1`), `{ip}` with its host's address, and `{dir}` with the absolute path of its
/// working directory. All other text, including `${name}` and `{{name}}`, is left unchanged.
#[derive(Clone, Debug)]
#[must_use]
pub struct Program {
    path: PathBuf,
    pub(crate) name: String,
    arguments: Vec<OsString>,
    environment: Vec<(OsString, OsString)>,
    passed: Vec<OsString>,
    files: Vec<(PathBuf, String)>,
    pub(crate) ports: Vec<u16>,
    pub(crate) udp_ports: Vec<u16>,
    replicas: Option<u32>,
    hosts: Option<Vec<usize>>,
    readiness: Option<Readiness>,
    pub(crate) timeout: Duration,
}

impl Program {
    /// Creates a definition for a binary, such as `env!("CARGO_BIN_EXE_server")`, or for a name on the `PATH`.
    ///
    /// The program must stay in the foreground. It does not inherit the test's environment, except for `PATH`,
    /// `LD_LIBRARY_PATH`, `RUST_LOG`, `RUST_BACKTRACE` and `LLVM_PROFILE_FILE`.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let file = path.file_name().unwrap_or_default().to_string_lossy();
        Self {
            name: file.to_lowercase().replace(['_', '.'], "-"),
            path,
            arguments: Vec::new(),
            environment: Vec::new(),
            passed: Vec::new(),
            files: Vec::new(),
            ports: Vec::new(),
            udp_ports: Vec::new(),
            replicas: None,
            hosts: None,
            readiness: None,
            timeout: DEFAULT_TIMEOUT,
        }
    }

    /// Sets the service's name. It defaults to the file name, in lowercase and with hyphens instead of `_` and `.`.
    ///
    /// All hosts can resolve the name, and those of the replicas: `NAME-1`, `NAME-2` and so on.
    pub fn name(self, name: impl Into<String>) -> Self {
        Self { name: name.into(), ..self }
    }

    /// Adds an argument.
    pub fn arg(self, argument: impl Into<OsString>) -> Self {
        self.args([argument])
    }

    /// Adds several arguments.
    pub fn args(mut self, arguments: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        self.arguments.extend(arguments.into_iter().map(Into::into));
        self
    }

    /// Sets an environment variable.
    pub fn env(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.environment.push((name.into(), value.into()));
        self
    }

    /// Passes on one of the test's environment variables, if it is set.
    pub fn pass_env(mut self, name: impl Into<OsString>) -> Self {
        self.passed.push(name.into());
        self
    }

    /// Creates a file in each replica's working directory before its first start. `path` must be relative.
    pub fn file(mut self, path: impl Into<PathBuf>, content: impl Into<String>) -> Self {
        self.files.push((path.into(), content.into()));
        self
    }

    /// Declares a TCP port. The program must listen on `0.0.0.0` or `{ip}`, as it would on a real network.
    ///
    /// Without a readiness check, a replica is ready when its first TCP port accepts connections.
    pub fn port(mut self, port: u16) -> Self {
        self.ports.push(port);
        self
    }

    /// Declares a UDP port.
    pub fn udp_port(mut self, port: u16) -> Self {
        self.udp_ports.push(port);
        self
    }

    /// Sets the number of replicas. Replica 1 runs on host 0, replica 2 on host 1, and so on, wrapping around.
    pub fn replicas(self, replicas: u32) -> Self {
        Self { replicas: Some(replicas), ..self }
    }

    /// Runs the replicas on these hosts (zero-based), in this order. By default, each of them gets one replica.
    pub fn on_hosts(self, hosts: impl IntoIterator<Item = usize>) -> Self {
        Self { hosts: Some(hosts.into_iter().collect()), ..self }
    }

    /// Considers a replica ready when an HTTP `GET` request for `path` returns a status from 200 to 399.
    pub fn ready_http(self, port: u16, path: impl Into<String>) -> Self {
        Self { readiness: Some(Readiness::Http { port, path: path.into() }), ..self }
    }

    /// Considers a replica ready when it has written a line that contains `text` since its last start.
    pub fn ready_log(self, text: impl Into<String>) -> Self {
        Self { readiness: Some(Readiness::Log(text.into())), ..self }
    }

    /// Considers a replica ready when a command succeeds on its host, with its environment and working directory.
    pub fn ready_command(self, words: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        Self { readiness: Some(Readiness::Command(words.into_iter().map(Into::into).collect())), ..self }
    }

    /// Sets how long the replicas may take to become ready, after they start or after a nemesis. Defaults to 60 s.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    pub(crate) fn request(&self) -> Request<'_> {
        Request {
            name: &self.name,
            replicas: self.replicas,
            hosts: self.hosts.as_deref(),
            ports: &self.ports,
        }
    }

    /// The definition of one replica. `disk` is the path of the disk on its host.
    pub(crate) fn replica(&self, number: usize, host: usize, disk: &Path) -> Result<Definition, HostError> {
        let name = replica_name(&self.name, number);
        let number = number.to_string();
        let ip = addresses::of_host(host).to_string();
        let directory = disk.join(&name);
        let path = directory.display().to_string();
        let values = [("replica", &*number), ("name", &*name), ("ip", &*ip), ("dir", &*path)];
        let filled =
            |text: &OsString| text.to_str().map_or_else(|| text.clone(), |text| fill(text, &values).into());

        let mut environment = base_environment(disk, &directory, &self.passed)?;
        environment.extend(self.environment.iter().map(|(name, value)| (name.clone(), filled(value))));
        let mut words = vec![self.executable()?];
        words.extend(self.arguments.iter().map(filled));
        let mut files = Vec::new();
        for (path, content) in &self.files {
            check_relative(path)?;
            files.push((path.clone(), fill(content, &values)));
        }
        let readiness = match (&self.readiness, self.ports.first()) {
            (Some(Readiness::Http { port, path }), _) => {
                Readiness::Http { port: *port, path: fill(path, &values) }
            }
            (Some(Readiness::Log(text)), _) => Readiness::Log(fill(text, &values)),
            (Some(Readiness::Command(words)), _) => Readiness::Command(words.iter().map(filled).collect()),
            (_, Some(port)) => Readiness::Tcp(*port),
            (_, None) => Readiness::Running,
        };
        let invocation = Invocation { words, environment, directory };
        let may_complete = readiness == Readiness::Running && self.udp_ports.is_empty();
        Ok(Definition { name, host, invocation, files, readiness, may_complete, timeout: self.timeout })
    }

    /// A relative path refers to the test's working directory, not to that of the replica.
    fn executable(&self) -> Result<OsString, HostError> {
        let is_plain_name = !self.path.as_os_str().as_encoded_bytes().contains(&b'/');
        if is_plain_name { Ok(self.path.clone().into()) } else { absolute(self.path.as_os_str()) }
    }
}

/// The environment of every process that the test starts on a host.
pub(crate) fn base_environment(
    disk: &Path,
    home: &Path,
    also_passed: &[OsString],
) -> Result<Vec<(OsString, OsString)>, HostError> {
    let mut environment = vec![("HOME".into(), home.into()), (DISK_VARIABLE.into(), disk.into())];
    for name in PASSED_VARIABLES.iter().map(OsString::from).chain(also_passed.iter().cloned()) {
        environment.extend(std::env::var_os(&name).map(|value| (name, value)));
    }
    // A relative path would put the data on the host's disk, which is removed with the cluster.
    if let Some(pattern) = std::env::var_os(COVERAGE_VARIABLE).filter(|pattern| !pattern.is_empty()) {
        environment.push((COVERAGE_VARIABLE.into(), absolute(&pattern)?));
    }
    Ok(environment)
}

fn absolute(path: &OsStr) -> Result<OsString, HostError> {
    let absolute =
        std::path::absolute(path).map_err(HostError::cannot(format!("resolve {}", path.display())))?;
    Ok(absolute.into())
}

/// Hosts share the rest of the file system with this machine, so the test's files must stay in the replica's directory.
pub(crate) fn check_relative(path: &Path) -> Result<(), HostError> {
    let is_below = |part: Component<'_>| matches!(part, Component::Normal(_) | Component::CurDir);
    if path.file_name().is_some() && path.components().all(is_below) {
        return Ok(());
    }
    Err(HostError::Invalid(format!(
        "{path:?} is not a file in the replica's working directory; use a relative path without `..`"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_replica_gets_its_own_values() {
        let program =
            Program::new("bin/My_Server.sh").args(["--id={replica}", "${name}"]).env("PEER", "{ip}:1");
        let program = program.file("conf/a", "name {name} in {dir}").ready_log("{name} is up");
        let replica = program.replica(2, 4, Path::new("/disk")).unwrap();
        assert_eq!(replica.name, "my-server-sh-2");
        let executable = std::env::current_dir().unwrap().join("bin/My_Server.sh");
        assert_eq!(replica.invocation.words, [executable.as_os_str(), "--id=2".as_ref(), "${name}".as_ref()]);
        assert_eq!(replica.invocation.environment.last(), Some(&("PEER".into(), "10.213.0.5:1".into())));
        assert_eq!(replica.invocation.directory, Path::new("/disk/my-server-sh-2"));
        assert_eq!(
            replica.files,
            [("conf/a".into(), "name my-server-sh-2 in /disk/my-server-sh-2".to_owned())]
        );
        assert_eq!(replica.readiness, Readiness::Log("my-server-sh-2 is up".to_owned()));
    }

    #[test]
    fn the_first_port_is_the_default_readiness_check() {
        let readiness = |program: Program| program.replica(1, 0, Path::new("/disk")).unwrap().readiness;
        assert_eq!(readiness(Program::new("db").port(2).port(1)), Readiness::Tcp(2));
        assert_eq!(readiness(Program::new("db").udp_port(2)), Readiness::Running);
    }

    #[test]
    fn a_program_with_a_port_is_expected_to_keep_running() {
        let may_complete = |program: Program| program.replica(1, 0, Path::new("/disk")).unwrap().may_complete;
        assert!(may_complete(Program::new("seed")));
        assert!(
            !may_complete(Program::new("db").port(1)) && !may_complete(Program::new("gossip").udp_port(1))
        );
    }

    #[test]
    fn files_stay_in_the_working_directory() {
        for path in ["/etc/passwd", "../other", "a/../../b", "", "."] {
            let error = Program::new("db").file(path, "").replica(1, 0, Path::new("/disk")).unwrap_err();
            assert!(error.to_string().starts_with(&format!("{path:?} is not a file in")), "{error}");
        }
    }
}

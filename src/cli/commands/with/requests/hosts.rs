//! The requests that only virtual hosts have. Each corresponds to the `mesita_hosts` method with the same name.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use mesita_hosts::{FaultKind, Nemesis, Program};
use serde::Deserialize;

use super::Seconds;

/// A call of the hosts, or of something on them.
#[derive(Debug, Deserialize)]
#[serde(tag = "method", rename_all = "camelCase")]
pub(in crate::commands::with) enum HostsCall {
    Spawn(ProgramArguments),
    All,
    Host { number: usize, call: HostCall },
    Partition { one: Vec<String>, other: Vec<String> },
    Isolate { name: String },
    Expose { ip: IpAddr, port: u16 },
    ServiceDataDir { name: String, replica: Option<u32> },
    ServiceWaitHealthy { name: String, replica: Option<u32>, timeout: Seconds },
    StartNemesis(NemesisArguments),
    FinishNemesis { run: usize },
    DropNemesis { run: usize },
    ReportCrashes,
}

/// A call of one host.
#[derive(Debug, Deserialize)]
#[serde(tag = "method", rename_all = "camelCase")]
pub(in crate::commands::with) enum HostCall {
    Describe,
    Address { port: u16 },
    UdpAddress { port: u16 },
    DataDir,
    Exec { words: Vec<String>, timeout: Option<Seconds> },
    Crash,
    Restart,
    Pause,
    Resume,
    FillDisk,
    FreeDisk,
}

/// The wire form of [`Program`]. `env` includes the variables that Python passes on from its own environment.
#[derive(Debug, Deserialize)]
pub(in crate::commands::with) struct ProgramArguments {
    path: PathBuf,
    name: Option<String>,
    args: Vec<String>,
    env: BTreeMap<String, String>,
    files: BTreeMap<PathBuf, String>,
    ports: Vec<u16>,
    udp_ports: Vec<u16>,
    replicas: Option<u32>,
    on_hosts: Option<Vec<usize>>,
    readiness: Option<Readiness>,
    timeout: Option<Seconds>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Readiness {
    Http(u16, String),
    Log(String),
    Command(Vec<String>),
}

/// The wire form of [`Nemesis`]. Python chooses the seed, because `MESITA_NEMESIS_SEED` is in its environment.
#[derive(Debug, Deserialize)]
pub(in crate::commands::with) struct NemesisArguments {
    seed: u64,
    faults: Option<Vec<FaultName>>,
    on_hosts: Option<Vec<usize>>,
    fault_duration: Option<Seconds>,
}

/// The wire form of [`FaultKind`]. `_nemesis.py` lists the same names.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum FaultName {
    Partition,
    OneWayPartition,
    Hang,
    Reset,
    Delay,
    Loss,
    Limit,
    Crash,
    Pause,
    FullDisk,
}

impl From<ProgramArguments> for Program {
    fn from(given: ProgramArguments) -> Self {
        let mut program = Self::new(given.path).args(given.args);
        program = given.name.into_iter().fold(program, Self::name);
        program = given.env.into_iter().fold(program, |program, (name, value)| program.env(name, value));
        program = given.files.into_iter().fold(program, |program, (path, text)| program.file(path, text));
        program = given.ports.into_iter().fold(program, Self::port);
        program = given.udp_ports.into_iter().fold(program, Self::udp_port);
        program = given.replicas.into_iter().fold(program, Self::replicas);
        program = given.on_hosts.into_iter().fold(program, Self::on_hosts);
        program = given.timeout.into_iter().fold(program, |program, time| program.timeout(time.0));
        match given.readiness {
            Some(Readiness::Http(port, path)) => program.ready_http(port, path),
            Some(Readiness::Log(text)) => program.ready_log(text),
            Some(Readiness::Command(words)) => program.ready_command(words),
            None => program,
        }
    }
}

impl From<NemesisArguments> for Nemesis {
    fn from(given: NemesisArguments) -> Self {
        let mut nemesis = Self::new().seed(given.seed);
        if let Some(names) = given.faults {
            nemesis = nemesis.faults(names.into_iter().map(FaultKind::from));
        }
        if let Some(hosts) = given.on_hosts {
            nemesis = nemesis.on_hosts(hosts);
        }
        if let Some(time) = given.fault_duration {
            nemesis = nemesis.fault_duration(time.0);
        }
        nemesis
    }
}

impl From<FaultName> for FaultKind {
    fn from(name: FaultName) -> Self {
        match name {
            FaultName::Partition => Self::Partition,
            FaultName::OneWayPartition => Self::OneWayPartition,
            FaultName::Hang => Self::Hang,
            FaultName::Reset => Self::Reset,
            FaultName::Delay => Self::Delay,
            FaultName::Loss => Self::Loss,
            FaultName::Limit => Self::Limit,
            FaultName::Crash => Self::Crash,
            FaultName::Pause => Self::Pause,
            FaultName::FullDisk => Self::FullDisk,
        }
    }
}

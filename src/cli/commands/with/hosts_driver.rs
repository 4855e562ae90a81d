//! Serves requests from the Python package for a cluster with virtual hosts.
//!
//! The hosts answer the requests of a project and its services too, and ignore the project's name. Python therefore uses
//! the same `Service`, `Link` and `Outage` classes for programs as for containers. The node stops the programs.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use mesita_client::ClientError;
use mesita_hosts::{Host, HostError, Hosts, LogMark, NemesisRun, Outage, Output, Service};
use serde_json::{Value, json};

use super::protocol::{self, ErrorKind, RequestError, address, push};
use super::requests::{CommandArguments, HostCall, HostsCall, ProjectCall, Request, Seconds, ServiceCall};
use crate::output::Printer;

/// What the client has created. It refers to a service by its name, and to everything else by its position.
struct HostsDriver {
    hosts: Hosts,
    services: RefCell<BTreeMap<String, Service>>,
    outages: RefCell<Vec<Outage>>,
    marks: RefCell<Vec<LogMark>>,
    /// `None` for a nemesis that has stopped.
    nemesis_runs: RefCell<Vec<Option<NemesisRun>>>,
}

/// Answers requests until standard input closes.
pub(super) async fn serve(hosts: Hosts, printer: Printer) -> Result<(), ClientError> {
    let driver = HostsDriver {
        hosts,
        services: RefCell::default(),
        outages: RefCell::default(),
        marks: RefCell::default(),
        nemesis_runs: RefCell::default(),
    };
    protocol::answer_requests(printer, |request| Box::pin(driver.call(request))).await
}

impl HostsDriver {
    async fn call(&self, request: Request) -> Result<Value, RequestError> {
        Ok(match request {
            Request::Up(_) | Request::Down { .. } => return Err(no_projects()),
            Request::LoseAgent { .. } => {
                return Err(unsupported("`lose_agent`", "use `hosts.host(N).crash()`"));
            }
            Request::Heal { fault } => self.outage(fault)?.heal().await?.into(),
            Request::HealAfter { fault, time } => {
                self.outage(fault)?.heal_after(time.0).await.map(drop)?.into()
            }
            Request::Packets { fault } => self.outage(fault)?.packets().await?.into(),
            Request::Project { call, .. } => Box::pin(self.call_as_project(call)).await?,
            Request::Service { name, replica, call, .. } => {
                Box::pin(self.call_service(&self.service(&name, replica)?, call)).await?
            }
            Request::Hosts { call } => Box::pin(self.call_hosts(call)).await?,
        })
    }

    async fn call_as_project(&self, call: ProjectCall) -> Result<Value, RequestError> {
        let hosts = &self.hosts;
        Ok(match call {
            ProjectCall::FindLink { source, destination } => {
                hosts.link(&source, &destination).map(drop)?.into()
            }
            ProjectCall::Inject { from, to, one_way, effect } => {
                let link = hosts.link(&from, &to)?;
                self.keep_outage(if one_way { link.one_way() } else { link }.inject(effect).await?)
            }
            ProjectCall::Heal => hosts.heal().await?.into(),
            ProjectCall::WaitHealthy { timeout } => hosts.wait_healthy(timeout.0).await?.into(),
            ProjectCall::Report => hosts.report().into(),
            ProjectCall::FindService { .. }
            | ProjectCall::Fill { .. }
            | ProjectCall::Status
            | ProjectCall::Checkpoint
            | ProjectCall::Reset { .. }
            | ProjectCall::ResetVolumes { .. } => return Err(no_projects()),
        })
    }

    async fn call_hosts(&self, call: HostsCall) -> Result<Value, RequestError> {
        let hosts = &self.hosts;
        Ok(match call {
            HostsCall::Spawn(program) => self.keep_service(Box::pin(hosts.spawn(program.into())).await?),
            HostsCall::All => hosts.all().iter().map(describe).collect(),
            HostsCall::Host { number, call } => Box::pin(self.call_host(&hosts.host(number)?, call)).await?,
            HostsCall::Partition { one, other } => {
                let one = Vec::from_iter(one.iter().map(String::as_str));
                let other = Vec::from_iter(other.iter().map(String::as_str));
                self.keep_outage(hosts.partition(&one, &other).await?)
            }
            HostsCall::Isolate { name } => self.keep_outage(hosts.isolate(&name).await?),
            HostsCall::Expose { ip, port } => address(hosts.expose((ip, port).into())?),
            HostsCall::ServiceDataDir { name, replica } => path(&self.service(&name, replica)?.data_dir()?),
            HostsCall::ServiceWaitHealthy { name, replica, timeout } => {
                self.service(&name, replica)?.wait_healthy(timeout.0).await?.into()
            }
            HostsCall::StartNemesis(nemesis) => {
                push(&self.nemesis_runs, Some(hosts.start_nemesis(nemesis.into())?))
            }
            HostsCall::FinishNemesis { run } => self.take_nemesis(run)?.finish().await?.faults.into(),
            HostsCall::DropNemesis { run } => self.take_nemesis(run).map(drop)?.into(),
            HostsCall::ReportCrashes => hosts.report_crashes()?.into(),
        })
    }

    async fn call_host(&self, host: &Host, call: HostCall) -> Result<Value, RequestError> {
        Ok(match call {
            HostCall::Describe => describe(host),
            HostCall::Address { port } => address(host.address(port)?),
            HostCall::UdpAddress { port } => address(host.udp_address(port)?),
            HostCall::DataDir => path(&host.data_dir()?),
            HostCall::Exec { words, timeout } => self.output_of(Box::pin(host.exec(words)), timeout).await?,
            HostCall::Crash => host.crash().await?.into(),
            HostCall::Restart => host.restart().await?.into(),
            HostCall::Pause => host.pause().await?.into(),
            HostCall::Resume => host.resume().await?.into(),
            HostCall::FillDisk => host.fill_disk()?.into(),
            HostCall::FreeDisk => host.free_disk()?.into(),
        })
    }

    async fn call_service(&self, service: &Service, call: ServiceCall) -> Result<Value, RequestError> {
        Ok(match call {
            ServiceCall::Address { port } => address(service.address(port)?),
            ServiceCall::UdpAddress { port } => address(service.udp_address(port).await?),
            ServiceCall::Exec(command) => {
                check_options(&command)?;
                self.output_of(Box::pin(service.exec(command.words)), command.timeout).await?
            }
            ServiceCall::Run(_) => return Err(unsupported("`run` on a service", "use `exec`")),
            ServiceCall::ReadFile { path } => BASE64_STANDARD.encode(service.read_file(&path).await?).into(),
            ServiceCall::WriteFile { path, content } => service.write_file(&path, content.0).await?.into(),
            ServiceCall::CopyIn { .. } => {
                return Err(unsupported("`copy_in`", "copy the files to `data_dir()`"));
            }
            ServiceCall::CopyOut { .. } => {
                return Err(unsupported("`copy_out`", "copy the files from `data_dir()`"));
            }
            ServiceCall::Logs { after } => service.logs_after(self.mark(after)?).await?.into(),
            ServiceCall::LogMark => push(&self.marks, service.log_mark().await?),
            ServiceCall::WaitForLog { text, timeout, after } => {
                service.wait_for_log_after(self.mark(after)?, &text, timeout.0).await?.into()
            }
            ServiceCall::Scale { .. } => {
                return Err(unsupported(
                    "`scale`",
                    "pass `replicas` to `run`, and stop or start single replicas",
                ));
            }
            ServiceCall::Stop => service.stop().await?.into(),
            ServiceCall::Start => service.start().await?.into(),
            ServiceCall::Restart => service.restart().await?.into(),
            ServiceCall::Pause => service.pause().await?.into(),
            ServiceCall::Unpause => service.unpause().await?.into(),
            ServiceCall::Kill => service.kill().await?.into(),
            ServiceCall::Signal { signal } => service.signal(&signal).await?.into(),
            ServiceCall::WaitExit { timeout } => service.wait_exit(timeout.0).await?.into(),
            ServiceCall::Agent => service.agent().await?.into(),
        })
    }

    /// Waits for a command. When the timeout expires, dropping `command` kills its process group.
    async fn output_of(
        &self,
        command: impl Future<Output = Result<Output, HostError>>,
        timeout: Option<Seconds>,
    ) -> Result<Value, HostError> {
        let output = match timeout {
            None => command.await?,
            Some(Seconds(timeout)) => {
                let timed_out = |_| HostError::Timeout {
                    awaited: "the command to finish".to_owned(),
                    timeout,
                    report: self.hosts.report(),
                };
                tokio::time::timeout(timeout, command).await.map_err(timed_out)??
            }
        };
        Ok(protocol::output(output.code, &output.stdout_bytes, &output.stderr))
    }

    fn service(&self, name: &str, replica: Option<u32>) -> Result<Service, RequestError> {
        let service = self.services.borrow().get(name).cloned().ok_or_else(|| unknown("service"))?;
        Ok(match replica {
            Some(number) => service.replica(number),
            None => service,
        })
    }

    fn outage(&self, id: u64) -> Result<Outage, RequestError> {
        let position = usize::try_from(id).map_err(|_| unknown("fault"))?;
        self.outages.borrow().get(position).cloned().ok_or_else(|| unknown("fault"))
    }

    fn mark(&self, position: Option<usize>) -> Result<LogMark, RequestError> {
        let Some(position) = position else { return Ok(LogMark::default()) };
        self.marks.borrow().get(position).copied().ok_or_else(|| unknown("mark"))
    }

    fn take_nemesis(&self, position: usize) -> Result<NemesisRun, RequestError> {
        let run = self.nemesis_runs.borrow_mut().get_mut(position).and_then(Option::take);
        run.ok_or_else(|| RequestError::invalid("the nemesis has already stopped"))
    }

    fn keep_service(&self, service: Service) -> Value {
        let name = service.name().to_owned();
        let shown = json!({ "name": name, "replicas": service.replicas().len() });
        self.services.borrow_mut().insert(name, service);
        shown
    }

    fn keep_outage(&self, outage: Outage) -> Value {
        let description = outage.to_string();
        json!({ "id": push(&self.outages, outage), "description": description })
    }
}

fn describe(host: &Host) -> Value {
    json!({ "number": host.number(), "name": host.name(), "ip": host.ip() })
}

fn path(path: &Path) -> Value {
    path.to_string_lossy().into()
}

/// Rejects the options of `exec` that only containers have.
fn check_options(command: &CommandArguments) -> Result<(), RequestError> {
    if !command.stdin.0.is_empty() {
        return Err(unsupported("`stdin`", "use `write_file`, and redirect the input in a shell command"));
    }
    if command.user.is_some() {
        return Err(unsupported("`user`", "all commands run as the test's user"));
    }
    if command.workdir.is_some() {
        return Err(unsupported("`workdir`", "use `cd` in a shell command"));
    }
    if !command.env.is_empty() {
        return Err(unsupported("`env` for a command", "start the command with `env NAME=VALUE`"));
    }
    Ok(())
}

fn no_projects() -> RequestError {
    unsupported("Compose projects", "use `hosts.run`, or start another cluster without `virtual_hosts`")
}

fn unsupported(feature: &str, remedy: &str) -> RequestError {
    RequestError::invalid(format!("virtual hosts do not support {feature}; {remedy}"))
}

fn unknown(subject: &str) -> RequestError {
    RequestError::invalid(format!("the {subject} belongs to a different cluster"))
}

impl From<HostError> for RequestError {
    fn from(error: HostError) -> Self {
        let kind = match error {
            HostError::Invalid(_) | HostError::NoSuchService { .. } => ErrorKind::Definition,
            HostError::NotRunning { .. } => ErrorKind::NotRunning,
            HostError::Failed { .. } => ErrorKind::Service,
            HostError::Timeout { .. } => ErrorKind::Timeout,
            _ => ErrorKind::Other,
        };
        Self { kind, message: error.to_string() }
    }
}

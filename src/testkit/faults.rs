//! Faults between the services of a project, and lost agents.

use std::fmt;
use std::time::Duration;

use mesita_api::faults::{ActiveFault, Fault, FaultSelection, LinkEffect, LinkFault, PATH};
use mesita_client::Exit;
use mesita_client::cluster::target::Target;
use mesita_client::services::client::{MarathonClient, member};
use mesita_client::services::faults::FaultClient;

use super::error::ProjectError;

/// The network between two services, replicas or hosts. Its faults apply to open connections and to new ones.
#[derive(Clone)]
#[must_use = "a link does nothing until a fault is chosen"]
pub struct Link {
    target: Target,
    pub(super) fault: LinkFault,
}

/// A fault that is in effect. It lasts until it is healed or its project ends, even if this value is dropped.
#[derive(Clone)]
pub struct Outage {
    target: Target,
    active: ActiveFault,
}

impl Link {
    pub(super) fn new(target: &Target, project: &str, from: &str, to: &str) -> Self {
        let project = project.to_owned();
        let from = from.to_owned();
        let to = to.to_owned();
        Self {
            target: target.clone(),
            fault: LinkFault { project, from, to, one_way: false, effect: LinkEffect::Cut },
        }
    }

    /// Affects only the packets that the first service sends to the second one.
    pub fn one_way(mut self) -> Self {
        self.fault.one_way = true;
        self
    }

    /// No packet arrives, as with a pulled cable.
    ///
    /// # Errors
    /// The cluster cannot reach into the network of the services.
    pub async fn cut(&self) -> Result<Outage, ProjectError> {
        self.inject(LinkEffect::Cut).await
    }

    /// New connections are accepted, but no data arrives.
    ///
    /// # Errors
    /// As [`Link::cut`].
    pub async fn hang(&self) -> Result<Outage, ProjectError> {
        self.inject(LinkEffect::Hang).await
    }

    /// Open connections end with "connection reset by peer", and so does each new one.
    ///
    /// # Errors
    /// As [`Link::cut`].
    pub async fn reset(&self) -> Result<Outage, ProjectError> {
        self.inject(LinkEffect::Reset).await
    }

    /// Each round trip takes this much longer.
    ///
    /// # Errors
    /// As [`Link::cut`], or the delay is not from 1 ms to 60 s.
    pub async fn delay(&self, delay: Duration) -> Result<Outage, ProjectError> {
        self.delay_with_jitter(delay, Duration::ZERO).await
    }

    /// Each round trip takes longer by `delay`, plus or minus at most `jitter`. Packets keep their order.
    ///
    /// # Errors
    /// As [`Link::delay`], or the jitter is larger than the delay.
    pub async fn delay_with_jitter(&self, delay: Duration, jitter: Duration) -> Result<Outage, ProjectError> {
        self.inject(LinkEffect::Delay { ms: milliseconds(delay), jitter_ms: milliseconds(jitter) }).await
    }

    /// All connections share this bandwidth, in each direction.
    ///
    /// # Errors
    /// As [`Link::cut`], or the limit is below 1,000 bytes per second.
    pub async fn limit(&self, bytes_per_second: u64) -> Result<Outage, ProjectError> {
        self.inject(LinkEffect::Limit { bytes_per_second }).await
    }

    /// This many packets in a hundred are lost, in each direction.
    ///
    /// # Errors
    /// As [`Link::cut`], or the number is not from 1 to 100.
    pub async fn loss(&self, percent: u8) -> Result<Outage, ProjectError> {
        self.inject(LinkEffect::Loss { percent }).await
    }

    /// Applies an effect that was chosen at run time.
    ///
    /// # Errors
    /// As the method for that effect.
    pub async fn inject(&self, effect: LinkEffect) -> Result<Outage, ProjectError> {
        effect.check().map_err(|error| ProjectError::Invalid(error.to_string()))?;
        Outage::begin(&self.target, Fault::Link(LinkFault { effect, ..self.fault.clone() })).await
    }
}

impl Outage {
    pub(super) async fn begin(target: &Target, fault: Fault) -> Result<Self, ProjectError> {
        Ok(Self { target: target.clone(), active: FaultClient::new(target)?.inject(&fault).await? })
    }

    /// What is broken, and since when.
    #[must_use]
    pub fn fault(&self) -> &ActiveFault {
        &self.active
    }

    /// How many packets the fault has held, dropped, reset or slowed. The number stays after its end.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn packets(&self) -> Result<u64, ProjectError> {
        Ok(self.counted().await?.packets)
    }

    pub(super) async fn counted(&self) -> Result<ActiveFault, ProjectError> {
        Ok(FaultClient::new(&self.target)?.get(self.active.id).await?)
    }

    /// Returns at once, and has the cluster end the fault after this time.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn heal_after(&self, time: Duration) -> Result<Self, ProjectError> {
        FaultClient::new(&self.target)?.heal_after(self.active.id, milliseconds(time)).await?;
        Ok(self.clone())
    }

    /// Ends the fault. It is no error if it has ended already.
    ///
    /// # Errors
    /// The cluster does not answer.
    pub async fn heal(&self) -> Result<(), ProjectError> {
        match FaultClient::new(&self.target)?.heal(&FaultSelection::One(self.active.id)).await {
            Err(error) if error.exit != Exit::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }
}

impl fmt::Debug for Link {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Link({}, {})", self.fault.from, self.fault.to)
    }
}

impl fmt::Debug for Outage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Outage({})", self.active.description)
    }
}

/// Ends the agent with this number and all its containers, as if its machine had lost power.
///
/// # Errors
/// The cluster has no such agent.
pub async fn lose_agent(target: &Target, number: usize) -> Result<Outage, ProjectError> {
    Outage::begin(target, Fault::LostAgent(number)).await
}

/// Ends the faults of a project's links, and brings back lost agents.
pub(super) async fn heal_project(target: &Target, project: &str) -> Result<(), ProjectError> {
    let faults: Vec<ActiveFault> = match MarathonClient::new(target)?.get(PATH).await {
        // Only a `mesita node` lacks the route or refuses its user, and a node takes no faults.
        Err(error) if matches!(error.exit, Exit::NotFound | Exit::NotAuthorized) => return Ok(()),
        answer => member(answer?, "faults")?,
    };
    for active in faults {
        if active.fault.project().is_none_or(|own| own == project) {
            Outage { target: target.clone(), active }.heal().await?;
        }
    }
    Ok(())
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

    use super::*;

    /// Heals a project in a cluster that gives this answer.
    async fn heal(status: u16, body: &str) -> Result<(), ProjectError> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = Target::at(format!("http://{}", listener.local_addr().unwrap()));
        let serving = async {
            loop {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                let mut lines = (&mut stream).lines();
                while !lines.next_line().await.unwrap().unwrap().is_empty() {}
                let head =
                    format!("HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}", body.len());
                stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
            }
        };
        tokio::select! {
            healed = heal_project(&target, "shop") => healed,
            never = serving => never,
        }
    }

    #[tokio::test]
    async fn a_heal_fails_if_the_faults_are_unknown() {
        assert_eq!(heal(500, r#"{"message":"broken"}"#).await.unwrap_err().to_string(), "broken");
        heal(200, r#"{"faults":[7]}"#).await.unwrap_err();
        heal(200, r#"{"faults":[]}"#).await.unwrap();
        heal(404, "").await.expect("a node has no faults");
    }
}

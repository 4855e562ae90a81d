//! Recognizes the conditions that Docker and Podman report only in message text.
//!
//! Both engines return the same status for most failures. This is the only module that depends on their wording: all
//! other code matches on the types it returns.

use std::net::SocketAddr;

use mesita_agent::containerizer::ExecError;
use mesita_messages::tag_resolution::FailureKind;

/// Precedes the reason in the runtime's message about a command that did not start.
const REASON_MARK: &str = "container process: ";

/// Why the engine has refused a request about a container or a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Another program or container has a port that the container publishes.
    HostPortTaken {
        /// The address on the host.
        address: SocketAddr,
        /// Whether the protocol is UDP.
        is_udp: bool,
    },
    /// Another container of the network has the IP address.
    AddressTaken,
    /// Another container has the name.
    NameTaken,
    /// The engine lacks the log driver.
    UnknownLogDriver,
    /// The network does not exist.
    NetworkNotFound,
    /// The container refers to a network or a subnet that has since been replaced.
    NetworkChanged,
    /// The network still has containers.
    NetworkInUse,
    /// The subnet overlaps with another network, or with a route of the host.
    SubnetOverlap,
    /// The address pools of the engine are used up.
    NoSubnetLeft,
    /// Something with this name, bridge or subnet exists.
    AlreadyExists,
    /// The engine is already doing this for another client.
    InProgress,
    /// Podman keeps a container while another one uses its network.
    HasDependents,
}

impl Refusal {
    /// Classifies a message of the engine. The more specific phrases come first.
    pub(super) fn of(message: &str) -> Option<Self> {
        if let Some((address, is_udp)) = taken_port(message) {
            return Some(Self::HostPortTaken { address, is_udp });
        }
        let says = |phrases: &[&str]| contains_any(message, phrases);
        let outdated = ["not found", "Invalid address", "no configured subnet", "user specified IP address"];
        if says(&["has dependent containers"]) {
            Some(Self::HasDependents)
        } else if says(&["Address already in use", "is already allocated to container"]) {
            Some(Self::AddressTaken)
        } else if says(&["already in use"]) && !says(&["address already in use"]) {
            Some(Self::NameTaken)
        } else if says(&["log driver"]) {
            Some(Self::UnknownLogDriver)
        } else if message.starts_with("network ") && message.ends_with(" not found") {
            Some(Self::NetworkNotFound)
        } else if says(&["network"]) && says(&outdated) {
            Some(Self::NetworkChanged)
        } else if says(&["active endpoints", "is being used"]) {
            Some(Self::NetworkInUse)
        } else if says(&["in progress"]) {
            Some(Self::InProgress)
        } else if says(&["overlaps", "is already used on the host"]) {
            Some(Self::SubnetOverlap)
        } else if says(&["address pool"]) {
            Some(Self::NoSubnetLeft)
        } else if says(&["same bridge name", "already exists", "already used"]) {
            Some(Self::AlreadyExists)
        } else {
            None
        }
    }
}

/// Classifies the message of a failed request to a registry.
pub(super) fn registry_failure_kind(message: &str) -> FailureKind {
    let message = message.to_lowercase();
    let says = |phrases: &[&str]| contains_any(&message, phrases);
    if says(&["toomanyrequests", "too many requests", "rate limit"]) {
        FailureKind::RateLimit
    } else if says(&["no matching manifest", "does not match the specified platform", "no image found in"]) {
        FailureKind::OtherPlatform
    } else if says(&["denied", "unauthorized", "authentication required", "no basic auth", "403 forbidden"]) {
        FailureKind::AccessDenied
    } else if says(&["manifest unknown", "name unknown", "not found"]) {
        FailureKind::NotFound
    } else {
        FailureKind::Other
    }
}

/// Whether a line of a container's log, requested with timestamps, is Docker's report that it cannot read any further.
pub(crate) fn is_log_error(line: &[u8]) -> bool {
    // Without a terminal, the line has the header of a stream that the client library does not know.
    let text = match line {
        [3, 0, 0, 0, _, _, _, _, text @ ..] => text,
        text => text,
    };
    text.starts_with(b"Error grabbing logs")
}

/// Whether the classic image store has rejected a pull because it has another platform of the same index under that digest.
pub(super) fn is_digest_taken(message: &str) -> bool {
    message.to_lowercase().contains("cannot overwrite digest")
}

/// Finds the port in an error of the engine, such as `Bind for 0.0.0.0:80 failed: port is already allocated` or
/// `failed to bind host port 127.0.0.1:53/udp: address already in use`. Returns its address, and whether its protocol is
/// UDP.
fn taken_port(problem: &str) -> Option<(SocketAddr, bool)> {
    if !problem.contains("port is already allocated") && !problem.contains("address already in use") {
        return None;
    }
    // Depending on the engine's version, the protocol or the address of the container follows without a space.
    let address_at_start =
        |word: &str| (1..=word.len()).rev().find_map(|end| word.get(..end)?.parse::<SocketAddr>().ok());
    let address = problem.split_whitespace().find_map(address_at_start)?;
    Some((address, problem.contains("udp")))
}

/// Sorts the engine's messages about a command that did not start.
pub(crate) fn start_error(message: &str) -> ExecError {
    let text = message.trim();
    // The reason follows the names of the programs that report it.
    let reason = text.find("exec: \"").or_else(|| Some(text.rfind(REASON_MARK)? + REASON_MARK.len()));
    let text = text.get(reason.unwrap_or(0)..).unwrap_or(text);
    let text = text.strip_suffix(": unknown").unwrap_or(text).to_owned();
    let is_absent =
        ["executable file not found", "no such file or directory"].iter().any(|one| text.contains(one));
    if text.starts_with("exec: ") && is_absent {
        return ExecError::NotFound(text);
    }
    ExecError::NotExecutable(text)
}

fn contains_any(message: &str, phrases: &[&str]) -> bool {
    phrases.iter().any(|phrase| message.contains(phrase))
}

/// Whether a line of progress says that an image was loaded only in part. The containerd image store has no other way to report a
/// layer that is missing, or that does not fit on the disk.
pub(super) fn is_unpack_failure(line: &str) -> bool {
    line.starts_with("Error unpacking image")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusals_of_docker_and_podman_are_recognised() {
        for (message, wanted) in [
            ("Address already in use", Refusal::AddressTaken),
            ("requested ip address 10.89.0.2 is already allocated to container ID 1f", Refusal::AddressTaken),
            ("Conflict. The container name \"/overlaps\" is already in use by container", Refusal::NameTaken),
            ("invalid log driver: invalid argument", Refusal::UnknownLogDriver),
            ("network shop_default not found", Refusal::NetworkNotFound),
            ("failed to set up container networking: network 1f not found", Refusal::NetworkChanged),
            ("network shop_default id 1f has active endpoints", Refusal::NetworkInUse),
            ("removal of container 1f is already in progress", Refusal::InProgress),
            (
                "container 1f has dependent containers which must be removed before it: 2e: container already exists",
                Refusal::HasDependents,
            ),
            ("subnet 10.1.0.0/24 is already used on the host or by another config", Refusal::SubnetOverlap),
            ("network name shop already used: network already exists", Refusal::AlreadyExists),
        ] {
            assert_eq!(Refusal::of(message), Some(wanted), "{message}");
        }
        for message in ["", "executable file not found", "bind: address already in use"] {
            assert_eq!(Refusal::of(message), None, "{message}");
        }
    }

    #[test]
    fn a_log_error_is_recognized_with_and_without_a_stream_header() {
        assert!(is_log_error(b"Error grabbing logs: invalid character"));
        assert!(is_log_error(b"\x03\0\0\0\0\0\0\x26Error grabbing logs: invalid character"));
        assert!(!is_log_error(b"2027-01-01T00:00:00Z Error grabbing logs"), "the container printed this");
    }

    #[test]
    fn the_taken_port_is_found_in_the_engine_s_errors() {
        for (problem, address, is_udp) in [
            (
                "driver failed programming external connectivity on endpoint web (1f): Bind for 0.0.0.0:8080 failed: port is already allocated",
                "0.0.0.0:8080",
                false,
            ),
            (
                "driver failed programming external connectivity on endpoint dns (1f): Error starting userland proxy: listen udp4 127.0.0.1:53: bind: address already in use",
                "127.0.0.1:53",
                true,
            ),
            ("listen tcp6 [::1]:80: bind: address already in use", "[::1]:80", false),
            ("failed to bind host port 0.0.0.0:53/udp: address already in use", "0.0.0.0:53", true),
            (
                "failed to bind host port for 0.0.0.0:80:172.17.0.2:8080/tcp: address already in use",
                "0.0.0.0:80",
                false,
            ),
        ] {
            assert_eq!(
                taken_port(problem),
                Some((address.parse().expect("an address"), is_udp)),
                "{problem}"
            );
        }
        assert_eq!(taken_port("no such image: 1.2.3.4:80"), None);
    }

    #[test]
    fn messages_of_the_engine_become_exit_codes() {
        let prefix = "OCI runtime exec failed: exec failed: unable to start container process: ";
        for (text, wanted) in [
            (
                "exec: \"x\": executable file not found in $PATH: unknown\r\n",
                ExecError::NotFound("exec: \"x\": executable file not found in $PATH".to_owned()),
            ),
            (
                "exec: \"/x\": stat /x: no such file or directory: unknown",
                ExecError::NotFound("exec: \"/x\": stat /x: no such file or directory".to_owned()),
            ),
            (
                "exec: \"/etc\": permission denied: unknown",
                ExecError::NotExecutable("exec: \"/etc\": permission denied".to_owned()),
            ),
        ] {
            assert_eq!(start_error(&format!("{prefix}{text}")), wanted);
        }
        let no_user = "unable to find user x: no matching entries in passwd file";
        assert_eq!(start_error(no_user), ExecError::NotExecutable(no_user.to_owned()));
    }
}

//! Finds out what the proxy of a node can do for the containers of its engine.

use std::time::Duration;

use mesita_api::forwarding::ProxyAbility;
use mesita_os::users;

use super::{Engine, EngineError, is_podman};

/// How long the start of an agent waits for the engine's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// What the proxy of this process can do. An engine that does not answer counts as the usual one, Docker with root.
pub async fn proxy_ability() -> ProxyAbility {
    match tokio::time::timeout(ANSWER_TIMEOUT, Box::pin(has_bridges_here())).await {
        Ok(Ok(false)) => return ProxyAbility::Nothing,
        Ok(Ok(true)) => {}
        Ok(Err(problem)) => tracing::debug!(%problem, "the kind of the engine is not known"),
        Err(_) => tracing::debug!("the kind of the engine is not known, because it is slow to answer"),
    }
    if users::own().uid == 0 { ProxyAbility::Full } else { ProxyAbility::Ports }
}

/// Whether the networks of the engine are bridges of this machine, with Docker's names.
async fn has_bridges_here() -> Result<bool, EngineError> {
    let engine = Engine::default();
    let client = engine.client().await?;
    if is_podman().await? {
        return Ok(false);
    }
    let info = client.info().await?;
    let is_rootless = info.security_options.iter().flatten().any(|option| option.contains("name=rootless"));
    let is_virtual = info.operating_system.is_some_and(|system| system.contains("Docker Desktop"));
    Ok(!is_rootless && !is_virtual)
}

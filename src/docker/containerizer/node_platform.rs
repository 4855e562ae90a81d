//! Refuses an image whose programs this node cannot run, before the engine would end them with "exec format error".

use bollard::Docker;
use mesita_messages::architectures::Processor;
use mesita_os::emulators::emulated_processors;

use crate::engine::{EngineError, find_image_for};

/// Why this machine cannot run an image that its engine has. `None` if it can.
///
/// # Errors
/// The engine does not answer.
pub(super) async fn mismatch(
    client: &Docker,
    name: &str,
    platform: Option<&str>,
) -> Result<Option<String>, EngineError> {
    let image = find_image_for(client, name, platform).await?;
    let Some(architecture) = image.and_then(|image| image.architecture) else { return Ok(None) };
    // Most images are native, and need no look at the emulators.
    if Processor::new(std::env::consts::ARCH, []).runs(&architecture) {
        return Ok(None);
    }
    let processor = Processor::new(std::env::consts::ARCH, emulated_processors().iter().map(String::as_str));
    if processor.runs(&architecture) {
        return Ok(None);
    }
    let native = processor.native;
    Ok(Some(format!(
        "the image {name} is built for {architecture}, but this node runs {native}: use an image for linux/{native}, or install an emulator on the node (qemu-user-static)"
    )))
}

//! Builds, pulls and inspects the images of a compose project with the user's engine.
//!
//! [`prepare`] does all of it:
//!
//! 1. `targets::targets` completes each build with the options of the command. `plan::plan` decides which images are built
//!    and which are pulled, each once, however many services use it, and `plan::stages` puts a build after its contexts.
//! 2. Images are prepared at the same time, a few at once. `registry::Transfers::pull` pulls one, with the user's credentials.
//! 3. `builder::build` asks the engine to build one. With Docker, `buildkit::build` does so, and `session::Session::serve`
//!    answers the engine, which asks for credentials, secrets and files: `context::describe_files` describes the build context
//!    without what `.dockerignore` excludes, and `transfer::send` sends the files that changed since the last build.
//!    `output::BuildOutput` turns the engine's reports into lines. Without BuildKit, as in Podman, `context_upload::build` sends the
//!    whole context as the archive of `archive::pack`. If `gaps::gaps` finds something that the engine cannot do,
//!    `buildx::build` runs `docker buildx bake` with the file of `bake::file`.
//! 4. `facts::facts` reads what the service inherits from its image.
//!
//! The caller sees the progress as [`ImageEvent`]s. If it drops the future of [`prepare`], the engine stops its work.
//!
//! For a release on nodes, [`for_nodes`] lets the cluster resolve the tags, and [`archives`] sends the images that only this
//! machine has.

mod archive;
pub mod archives;
mod bake;
mod build_order;
mod builder;
mod buildkit;
mod buildx;
mod context;
mod context_upload;
mod error;
mod event;
mod export;
mod facts;
pub mod for_nodes;
mod gaps;
mod grants;
mod inputs;
mod links;
pub mod local_image;
mod lookup;
mod node_platforms;
mod options;
mod output;
mod patterns;
mod plan;
mod preparation;
mod proto;
mod registry;
mod session;
mod targets;
mod transfer;

use std::collections::BTreeMap;

pub use error::{BuildFailure, PrepareError};
pub use event::{Events, ImageEvent};
pub use inputs::digest_of_files;
pub use lookup::known;
use mesita_compose::apps::ImageFacts;
use mesita_compose::reader::model::{PullPolicy, Service};
pub use options::{BuildOverrides, BuildPurpose, BuilderChoice, ImageOptions};
pub use patterns::{PatternError, Patterns};
pub use preparation::ImageRequest;
pub use registry::{PullRules, Transfers};

/// Builds and pulls the images of services, as `build` and `pull_policy` say, and returns what each service inherits
/// from its image. Stops at the first failure.
///
/// # Errors
/// An image is not there and cannot be had, or no engine answers.
pub async fn prepare(
    request: &ImageRequest<'_>,
    options: &ImageOptions,
    events: Events<'_>,
) -> Result<BTreeMap<String, ImageFacts>, PrepareError> {
    preparation::run(request, options, true, events).await
}

/// Builds and pulls the images of services, as [`prepare`] does, but inspects none. The engine need not have
/// the images afterwards: `options` can send them elsewhere.
///
/// # Errors
/// As [`prepare`].
pub async fn provide(
    request: &ImageRequest<'_>,
    options: &ImageOptions,
    events: Events<'_>,
) -> Result<(), PrepareError> {
    preparation::run(request, options, false, events).await.map(drop)
}

/// Changes services whose images [`provide`] has prepared, so that [`prepare`] neither builds nor pulls them again.
pub fn mark_provided(services: &mut BTreeMap<String, Service>) {
    for service in services.values_mut() {
        if service.pull_policy != PullPolicy::Never {
            service.pull_policy = PullPolicy::Missing;
        }
        // An image that was pulled lacks these names.
        if let Some(build) = &mut service.build {
            build.tags.clear();
        }
    }
}

/// Returns the file with which `docker buildx bake` does the same builds as [`provide`].
///
/// # Errors
/// A service runs on a platform for which its image is not built.
pub fn bake_file(
    request: &ImageRequest<'_>,
    options: &ImageOptions,
) -> Result<serde_json::Value, PrepareError> {
    Ok(bake::file(&targets::targets(request.project, request.services, options)?, options.purpose))
}

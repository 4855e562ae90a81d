//! Gives the images that a test builds their own tags, so that the test neither uses nor replaces the developer's images.

use std::collections::BTreeMap;

use mesita_api::docker::{repository, with_tag};
use mesita_compose::apps::image_name;
use mesita_compose::reader::model::{PullPolicy, Service};
use serde::{Deserialize, Serialize};

use crate::digest::sha256;

mod base_images;

/// The number of hexadecimal digits of each digest in a tag.
pub const DIGEST_DIGITS: usize = 12;

type Services = BTreeMap<String, Service>;

/// The names of a test's images.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TestImages {
    /// The name that the project has outside of tests.
    pub project: String,
    /// The names that containers use, by the usual names of the images.
    pub names: BTreeMap<String, String>,
}

impl TestImages {
    /// Tags the result of each build as `test-SETTINGS-VERSION`, and makes the builds start from each other's results.
    /// Reads the Dockerfiles, and so blocks.
    pub fn rename_builds(&mut self, services: &mut Services, version: &str) {
        let suffix = format!("-{version:.DIGEST_DIGITS$}");
        let is_pending = |service: &Service| {
            service.build.is_some() && !service.image.as_ref().is_some_and(|image| image.ends_with(&suffix))
        };
        let mut pending = Vec::from_iter(services.iter_mut().filter(|(_, service)| is_pending(service)));
        // One image can be the base of another one, so the digest covers all builds.
        let settings = Vec::from_iter(pending.iter().map(|(name, one)| (name, &one.build, &one.platform)));
        let settings = format!("{settings:?}");
        let own_name = |usual: &str| {
            let settings = sha256(format!("{usual} {settings}").as_bytes());
            format!("{}:test-{settings:.DIGEST_DIGITS$}{suffix}", repository(usual))
        };
        for (name, service) in &mut pending {
            let usual = self.usual_name(name, service.image.as_deref());
            let own = own_name(&usual);
            let Some(build) = &mut service.build else { continue };
            let tags = std::mem::take(&mut build.tags).into_iter().map(|tag| with_tag(&tag));
            self.names.extend(tags.chain([usual]).map(|usual| (usual, own.clone())));
            for (name, base) in &mut build.base_services {
                base.image = Some(own_name(&self.usual_name(name, base.image.as_deref())));
                base.build.tags.clear();
            }
            service.image = Some(own);
            // No registry has this tag.
            service.pull_policy = PullPolicy::Build;
        }
        for (_, Service { image, build, .. }) in pending {
            // A build may start from the registry's image with its own name.
            let mut others = self.names.clone();
            others.retain(|_, own| Some(&*own) != image.as_ref());
            build.iter_mut().for_each(|build| base_images::redirect(build, &others));
        }
    }

    /// Makes the services that name one of these images use the test's version, without building or pulling it.
    pub fn use_in(&self, services: &mut Services) {
        for (name, service) in services {
            if let Some(own) = self.names.get(&self.usual_name(name, service.image.as_deref())) {
                service.image = Some(own.clone());
                service.build = None;
                service.pull_policy = PullPolicy::Never;
            }
        }
    }

    fn usual_name(&self, service: &str, image: Option<&str>) -> String {
        with_tag(&image_name(&self.project, service, image))
    }
}

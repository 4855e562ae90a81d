//! Finds the image for a platform, such as `linux/arm64/v8`.

use bollard::models::ImageInspect;
use serde_json::json;

use super::EngineError;
use super::connection::find_image;

/// An operating system and a processor, with the names that images use.
#[derive(Debug, PartialEq, Eq)]
struct Platform {
    os: String,
    /// `None` for that of the engine.
    architecture: Option<String>,
    /// `None` for the usual one.
    variant: Option<String>,
}

impl Platform {
    /// Reads `OS`, `ARCHITECTURE`, `OS/ARCHITECTURE` or `OS/ARCHITECTURE/VARIANT`. The engine refuses unknown names.
    fn parse(text: &str) -> Self {
        let text = text.to_lowercase();
        let mut parts = text.split('/').filter(|part| !part.is_empty()).peekable();
        let os = parts.next_if(|first| text.contains('/') || ["linux", "windows"].contains(first));
        let (architecture, variant) = match (parts.next(), parts.next()) {
            (Some("amd64" | "x86_64" | "x86-64"), variant) => {
                (Some("amd64"), variant.filter(|name| *name != "v1"))
            }
            (Some("arm64" | "aarch64"), variant) => {
                (Some("arm64"), variant.filter(|name| !["v8", "8"].contains(name)))
            }
            (Some("armhf"), _) | (Some("arm"), None) => (Some("arm"), Some("v7")),
            (Some("armel"), _) => (Some("arm"), Some("v6")),
            (Some("i386"), _) => (Some("386"), None),
            other => other,
        };
        let (architecture, variant) = (architecture.map(str::to_owned), variant.map(str::to_owned));
        Self { os: os.unwrap_or("linux").to_owned(), architecture, variant }
    }

    /// Whether an image is for this platform. Old images name no variant, and then any variant matches.
    fn matches(&self, image: &ImageInspect) -> bool {
        let other = Self::parse(&platform_of(image));
        let has_variant = image.variant.as_ref().is_some_and(|variant| !variant.is_empty());
        self.os == other.os
            && (self.architecture.is_none() || self.architecture == other.architecture)
            && (self.variant.is_none() || !has_variant || self.variant == other.variant)
    }
}

/// The architecture that a platform names, such as `arm64`.
pub(crate) fn architecture_in(platform: &str) -> Option<String> {
    Platform::parse(platform).architecture
}

/// The platform of an image, such as `linux/arm/v7`.
#[must_use]
pub fn platform_of(image: &ImageInspect) -> String {
    let parts = [&image.os, &image.architecture, &image.variant];
    parts
        .into_iter()
        .filter_map(Option::as_deref)
        .filter(|part| !part.is_empty())
        .collect::<Vec<_>>()
        .join("/")
}

/// Returns the engine's description of an image. None if the engine does not have the image, or only for other
/// platforms than `platform`.
///
/// # Errors
/// The engine does not answer, or refuses the name.
pub async fn find_image_for(
    client: &bollard::Docker,
    name: &str,
    platform: Option<&str>,
) -> Result<Option<ImageInspect>, EngineError> {
    let Some(found) = find_image(client, name).await? else { return Ok(None) };
    let Some(wanted) = platform.map(Platform::parse).filter(|wanted| !wanted.matches(&found)) else {
        return Ok(Some(found));
    };
    let client = with_parameter(client, &wanted);
    let chosen = find_image(&client, name).await?.filter(|chosen| wanted.matches(chosen));
    // Containers know their image by the id of the whole.
    Ok(chosen.map(|chosen| ImageInspect { id: found.id, ..chosen }))
}

/// A client whose requests to inspect, save and push an image choose a platform, such as `linux/arm64`.
#[must_use]
pub fn for_platform(client: &bollard::Docker, platform: &str) -> bollard::Docker {
    with_parameter(client, &Platform::parse(platform))
}

/// In the containerd image store, one name has images for several platforms. Since API 1.49, a parameter chooses one in all
/// these requests. The client library does not know the parameter, and older engines ignore it.
fn with_parameter(client: &bollard::Docker, wanted: &Platform) -> bollard::Docker {
    let parameter =
        json!({ "os": wanted.os, "architecture": wanted.architecture, "variant": wanted.variant });
    let parameter: String = form_urlencoded::byte_serialize(parameter.to_string().as_bytes()).collect();
    client.clone().with_request_modifier(move |mut request| {
        let others = request.uri().query().filter(|query| !query.is_empty()).map(|query| format!("&{query}"));
        let uri = format!("{}?platform={parameter}{}", request.uri().path(), others.unwrap_or_default());
        if let Ok(uri) = uri.parse() {
            *request.uri_mut() = uri;
        }
        request
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platforms_have_several_names() {
        for (wanted, [architecture, variant], is_match) in [
            ("linux/amd64", ["amd64", ""], true),
            ("Linux/x86_64", ["amd64", ""], true),
            ("linux", ["arm64", "v8"], true),
            ("aarch64", ["arm64", "v8"], true),
            ("linux/arm64/v8", ["arm64", ""], true),
            ("linux/arm/v6", ["arm", ""], true),
            ("linux/arm", ["arm", "v6"], false),
            ("linux/arm64", ["amd64", ""], false),
            ("windows/amd64", ["amd64", ""], false),
        ] {
            let [os, architecture, variant] =
                ["linux", architecture, variant].map(|text| Some(text.to_owned()));
            let image = ImageInspect { os, architecture, variant, ..ImageInspect::default() };
            assert_eq!(Platform::parse(wanted).matches(&image), is_match, "{wanted} {}", platform_of(&image));
        }
    }
}

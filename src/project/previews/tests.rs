//! Tests what a preview takes from the files of its project.

use std::collections::BTreeMap;

use mesita_compose::apps;
use serde_json::json;

use super::*;

const SHOP: &str = "
name: shop
x-mesita:
  anchors: ignored
  preview: {domain: preview.example, basic_auth: viewers, seed: true, ttl: 2d, inherit: INHERIT}
services:
  web:
    build: {context: ., tags: ['shop:stable']}
    image: shop:latest
    container_name: front
    ports: ['8080:80']
    environment: {URL: 'https://${MESITA_PREVIEW_HOST:?}'}
    secrets: [stripe, session]
    volumes: ['./uploads:/uploads', './site:/site:ro', './compose.yaml:/config']
    x-mesita:
      ingress: [{host: www.shop.example, redirect_to: 'https://shop.example'}, shop.example]
  api: {image: shop, volumes: ['./uploads:/uploads:ro'], x-mesita: {ingress: api.example}}
  db: {image: db, volumes: ['data:/data', '/srv/wal:/wal'], networks: [shared]}
  invoices: {image: job, x-mesita: {schedule: '0 3 * * *'}}
networks: {shared: {external: true}}
volumes:
  data: {name: shop_pgdata, x-mesita: {backup: {schedule: '0 3 * * *', to: 's3://bucket/shop'}}}
secrets:
  stripe: {external: true, name: '${COMPOSE_PROJECT_NAME}/stripe'}
  session: {file: session}
  viewers: {external: true}
";

fn read(text: &str) -> Result<PreviewFiles> {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("compose.yaml"), text).unwrap();
    std::fs::write(folder.path().join("session"), "production's key").unwrap();
    PreviewFiles::read_request(
        Request { current_directory: folder.path().to_owned(), ..Request::default() },
        "pr-1",
    )
}

/// The apps as text, without the flags for files, which have the temporary directory.
fn apps_of(files: &PreviewFiles) -> String {
    let project = files.definitions.compose_project().unwrap();
    json!(apps::apps(project, &BTreeMap::new(), &apps::Options::default()).unwrap().apps).to_string()
}

#[test]
fn a_preview_takes_nothing_from_production() {
    let files = read(&SHOP.replace("INHERIT", "{}")).unwrap();
    let apps = apps_of(&files);
    for word in [
        "shop.example",
        ":8080",
        "\"hostPort\":8080",
        "shop_pgdata",
        "shop/stripe",
        "/srv/wal",
        "/uploads\",\"mode",
        "s3://",
        "invoices",
        "shop:",
        "\"shared\"",
        "\"RW\"",
    ] {
        assert!(!apps.contains(word), "{word} in {apps}");
    }
    for word in [
        "shop.previews/stripe",
        "shop.previews/session",
        "shop.previews/viewers",
        "https://pr-1.preview.example",
        "noindex",
    ] {
        assert!(apps.contains(word), "{word} not in {apps}");
    }
    assert_eq!(files.hosts, ["pr-1.preview.example", "pr-1-api.preview.example", "pr-1-www.preview.example"]);
    assert_eq!(
        files.seeds,
        [Seed { volume: "shop-preview-pr-1_data".to_owned(), source: "shop_pgdata".to_owned() }]
    );
    assert_eq!((files.of.as_str(), files.ttl.as_secs()), ("shop", 2 * 86_400));
    let services = &files.definitions.compose_project().unwrap().services;
    assert!(
        services.values().flat_map(|service| &service.ingress).all(|route| route.rules.restricts_access())
    );
    assert_eq!(services["api"].image.as_deref(), Some("shop-preview-pr-1-web"));
    assert_eq!(
        services["api"].mounts[0].source, services["web"].mounts[0].source,
        "both see the same uploads"
    );
}

#[test]
fn the_file_can_let_a_preview_inherit_from_production() {
    let inherited = "{secrets: [stripe], folders: [/srv/wal], jobs: [invoices], backups: [data]}";
    let apps = apps_of(&read(&SHOP.replace("INHERIT", inherited)).unwrap());
    for word in ["shop/stripe", "/srv/wal", "invoices", "s3://bucket/shop", "shop.previews/session"] {
        assert!(apps.contains(word), "{word} not in {apps}");
    }
}

#[test]
fn a_preview_that_would_be_open_or_share_the_host_is_rejected() {
    let public = "{domain: p.example, public: true}";
    for (preview, keys, expected) in [
        ("{}", "x-mesita: {ingress: a.example}", "no domain"),
        ("{domain: p.example}", "x-mesita: {ingress: a.example}", "open to everyone"),
        ("{public: true, ip_allow_list: 10.0.0.1}", "", "public"),
        ("{seed: [dta]}", "", "dta"),
        ("{seed: true}", "", "declare no backups"),
        ("{inherit: {jobs: [web]}}", "", "with a schedule"),
        ("{ttl: soon}", "", "a duration"),
        (public, "network_mode: host", "the host network"),
        (public, "volumes: ['/srv/media:/media:ro']", "/srv/media"),
        (public, "volumes: ['/var/run/docker.sock:/var/run/docker.sock']", "docker.sock"),
        (public, "volumes: ['.:/app:ro', './data:/data']", "would share"),
    ] {
        let text =
            format!("name: shop\nx-mesita: {{preview: {preview}}}\nservices: {{web: {{image: x, {keys}}}}}");
        let message = read(&text).err().unwrap_or_else(|| panic!("{text}")).message;
        assert!(message.contains(expected), "{text}: {message}");
    }
}

#[test]
fn an_inherited_directory_is_never_seeded() {
    let text = "name: shop\nx-mesita: {preview: {seed: [media], inherit: {folders: [/srv/media]}}}\n\
        services: {web: {image: x, volumes: ['media:/media']}}\n\
        volumes: {media: {driver_opts: {type: none, o: bind, device: /srv/media}}}";
    assert!(read(text).err().unwrap().message.contains("would overwrite a directory of production"));
}

#[test]
fn each_branch_gets_a_valid_name_of_its_own() {
    let long = "dependabot/npm_and_yarn/frontend/webpack-5.1";
    let branches =
        ["pr-12", "fix/login", "Fix_Login", "fix-login", "日本語", "-x-", long, &format!("{long}0")];
    let names = branches.map(|branch| preview_name(branch).unwrap());
    assert_eq!(std::collections::BTreeSet::from_iter(&names).len(), names.len(), "{names:?}");
    assert!(names[0] == "pr-12" && names[1].starts_with("fix-login-"), "{names:?}");
    for name in &names {
        assert_eq!(&preview_name(name).unwrap(), name, "the name in `preview ls` selects the same preview");
    }
    assert!(preview_name(" ").is_err());
}

#[test]
fn an_auth_service_of_the_project_is_addressed_by_name_because_its_route_is_protected() {
    let apps = |address: &str| {
        apps_of(
            &read(&format!(
                "
name: shop
x-mesita: {{preview: {{domain: preview.example, ip_allow_list: 192.0.2.0/24}}}}
services:
  web: {{image: a, x-mesita: {{ingress: {{host: shop.example, forward_auth: '{address}'}}}}}}
  auth: {{image: a, expose: [4180], x-mesita: {{ingress: {{host: shop.example, path: /oauth2}}}}}}"
            ))
            .unwrap(),
        )
    };
    let own = apps("https://shop.example/oauth2/auth");
    assert!(own.contains("http://auth:4180/oauth2/auth"), "{own}");
    let shared = apps("https://sso.example/check");
    assert!(shared.contains("https://sso.example/check"), "{shared}");
}

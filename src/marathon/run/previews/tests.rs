//! Tests the life cycle of previews and the limits of their tokens on the replicated state.

use mesita_api::project_scope::project_group;
use mesita_definitions::{AppSpec, UnknownKeys, read};
use mesita_messages::previews::{OpenPreview, PreviewPolicy, Seed, token_scope};
use mesita_state::{AppVersion, Plan, ProjectAccess, SealedSecret, SecretChange, with_owners};
use serde_json::{Value, json};

use super::*;

const PR: &str = "shop-preview-pr-1";

/// Applies a command as a follower would, and checks that the result survives a snapshot.
fn apply(state: &mut State, command: Command) -> mesita_state::Reply {
    let command = with_owners(command, None, state).unwrap();
    let reply = state.apply(Command::decode(&command.encode()).unwrap(), Timestamp::default());
    assert_eq!(State::decode(&state.encode()).unwrap().previews(), state.previews());
    reply
}

fn change(state: &mut State, change: PreviewChange) -> bool {
    apply(state, Command::Previews(Box::new(change))) == mesita_state::Reply::Done
}

fn plan(project: &str, keys: &Value) -> Plan {
    let id = format!("{}/web", project_group(project));
    let docker = json!({ "image": "web", "parameters": [{ "key": "volume", "value": format!("{project}_data:/data") }] });
    let mut app = json!({
        "id": id, "cpus": 0.5, "mem": 100, "role": project, "labels": { "mesita/project": project },
        "networks": [{ "mode": "container/bridge" }], "container": { "docker": docker, "portMappings": [] },
    });
    for (pointer, value) in keys.as_object().unwrap() {
        *pointer.split('.').fold(&mut app, |place, key| &mut place[key]) = value.clone();
    }
    let definition = serde_json::to_vec(&read(&app, UnknownKeys::Refuse).unwrap()).unwrap();
    Plan {
        deployment_id: id.clone(),
        version: Timestamp::default(),
        apps: vec![AppVersion { id, definition, ..AppVersion::default() }],
        removed: Vec::new(),
        steps: Vec::new(),
        force: true,
        create: false,
        group_changes: None,
        kept_tasks: BTreeMap::new(),
        release: None,
    }
}

fn deploy(state: &mut State, project: &str) {
    apply(state, Command::Put(Box::new(plan(project, &json!({})))));
}

fn request(name: &str) -> OpenPreview {
    OpenPreview { hosts: vec![format!("{name}.preview.example")], ttl_seconds: 60, seeds: Vec::new() }
}

fn open(state: &State, name: &str, request: OpenPreview) -> Result<PreviewChange, ApiError> {
    checks::open("shop", name, request, Caller::Limited, state, 0)
}

/// Production, a policy for two previews and one CPU, and the preview `pr-1`.
fn shop() -> State {
    let mut state = State::default();
    deploy(&mut state, "shop");
    let policy = PreviewPolicy {
        domain: "Preview.example".to_owned(),
        max_previews: 2,
        milli_cpus: Some(1000),
        ..PreviewPolicy::default()
    };
    change(&mut state, checks::set_policy("shop", policy).unwrap());
    let opened = open(&state, "pr-1", request("pr-1")).unwrap();
    change(&mut state, opened);
    deploy(&mut state, PR);
    state
}

#[test]
fn a_host_belongs_to_only_one_preview() {
    let mut state = shop();
    let with_api = || {
        let hosts = ["pr-1.preview.example", "pr-1-api.preview.example"].map(str::to_owned).to_vec();
        OpenPreview { hosts, ..request("pr-1") }
    };
    let updated = open(&state, "pr-1", with_api()).unwrap();
    change(&mut state, updated);
    assert!(open(&state, "pr-1", with_api()).is_ok());
    let of_blog = checks::open("blog", "pr-1", request("pr-1"), Caller::Admin, &state, 0);
    for refused in [open(&state, "pr-1-api", request("pr-1-api")), of_blog] {
        let error = refused.unwrap_err().to_string();
        assert!(error.contains("already belongs to the preview pr-1"), "{error}");
    }
}

#[test]
fn a_token_covers_only_the_previews_of_its_project() {
    let token = Permissions::Project(token_scope("shop"));
    let remove = PreviewRequest::Remove("pr-1".to_owned());
    assert_eq!(Caller::of(&token, "shop", &remove), Ok(Caller::Limited));
    assert!(Caller::of(&token, "blog", &PreviewRequest::List).is_err());
    assert!(Caller::of(&token, "shop", &PreviewRequest::SetPolicy(PreviewPolicy::default())).is_err());
    for other in
        [Permissions::READER, Permissions::Project("shop".to_owned()), Permissions::Project(PR.to_owned())]
    {
        assert!(Caller::of(&other, "shop", &remove).is_err(), "{other:?}");
    }
}

#[test]
fn a_preview_beyond_the_policy_is_not_created() {
    let mut state = shop();
    deploy(&mut state, "shop-preview-legacy");
    let seeds = vec![Seed { volume: "x".to_owned(), source: "shop_data".to_owned() }];
    for (name, request, expected) in [
        ("pr-2", request("shop"), "cannot use the host"),
        ("pr-2", request("pr-21"), "cannot use the host"),
        (
            "pr-2",
            OpenPreview { hosts: vec!["pr-2.evilpreview.example".to_owned()], ..request("") },
            "cannot use the host",
        ),
        ("pr-2", OpenPreview { ttl_seconds: u64::MAX, ..request("pr-2") }, "90 days"),
        ("pr-2", OpenPreview { seeds, ..request("pr-2") }, "cannot seed"),
        ("../shop", request("x"), "not a valid preview name"),
        ("legacy", request("legacy"), "another project"),
    ] {
        let error = open(&state, name, request).unwrap_err().to_string();
        assert!(error.contains(expected), "{name}: {error}");
    }
    let racing = ["pr-2", "pr-3"].map(|name| open(&state, name, request(name)).unwrap());
    assert_eq!(racing.map(|opened| change(&mut state, opened)), [true, false]);
    assert!(open(&state, "pr-3", request("pr-3")).unwrap_err().to_string().contains("limit of 2"));
    assert!(open(&state, "pr-1", request("pr-1")).is_ok(), "an update needs no room");
}

#[test]
fn the_services_of_a_preview_stay_within_the_policy() {
    let mut state = shop();
    let opened = open(&state, "pr-2", request("pr-2")).unwrap();
    change(&mut state, opened);
    let check = |project: &str, keys: Value| {
        let (plan, access) = (plan(project, &keys), ProjectAccess::new(project, &state));
        let app = AppSpec::of_version(&plan.apps[0]).unwrap();
        access
            .check_app(&app)
            .and_then(|()| access.check_preview_policy(&plan))
            .map_err(|error| error.to_string())
    };
    let host = |host: &str| json!({ "labels.HAPROXY_0_VHOST": host, "labels.HAPROXY_0_BACKEND_PORT": "80" });
    let secret = |name: &str| json!({ "secrets": { "key": { "source": name } } });
    for keys in [host("pr-1-api.preview.example"), secret("shop.previews/key"), json!({ "instances": 2 })] {
        assert_eq!(check(PR, keys), Ok(()));
    }
    for (project, keys, expected) in [
        (PR, host("new.shop.example"), "cannot use the host"),
        (PR, secret("shop/key"), "secrets"),
        (PR, secret("blog.previews/key"), "secrets"),
        (PR, json!({ "container.portMappings": [{ "containerPort": 80, "hostPort": 443 }] }), "fixed port"),
        (PR, json!({ "instances": 3 }), "would reserve 1.5 CPUs"),
        ("shop-preview-pr-2", json!({ "instances": 2 }), "their quota is 1 CPUs"),
        ("shop-preview-pr-9", json!({}), "does not exist"),
    ] {
        let error = check(project, keys).unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
    }
    assert!(
        !ProjectAccess::new(PR, &state).has_secret("shop.previews/key"),
        "only its services get the value"
    );
}

#[test]
fn not_even_an_admin_can_seed_a_volume_of_production() {
    let seed = |volume: &str| {
        let seed = Seed { volume: volume.to_owned(), source: "shop_data".to_owned() };
        checks::seed("shop", "pr-1", &SeedRequest { seed, retries: true }, Caller::Admin, &shop())
            .unwrap_err()
            .to_string()
    };
    assert!(seed("shop_data").contains("no service of the preview"));
    assert!(seed(&format!("{PR}_data")).contains("no backup of the volume shop_data"));
}

#[test]
fn an_expired_preview_is_forgotten_only_after_its_services_are_gone() {
    let mut state = shop();
    let step = |state: &State, now_ms| removal::next_step(state.previews().get(PR).unwrap(), state, now_ms);
    let expire = |now_ms| PreviewChange::Remove { project: PR.to_owned(), if_expired_at_ms: Some(now_ms) };
    let forget = PreviewChange::Forget { project: PR.to_owned() };
    for name in [format!("{PR}/key"), "shop/key".to_owned(), format!("{PR}0/key")] {
        apply(
            &mut state,
            Command::Secrets(SecretChange::Put(SealedSecret { name, ..SealedSecret::default() })),
        );
    }
    assert_eq!([step(&state, 59_999), step(&state, 60_000)], [RemovalStep::None, RemovalStep::Expire]);
    change(&mut state, expire(59_999));
    assert_eq!(step(&state, 0), RemovalStep::None, "a renewal has overtaken the expiry");
    change(&mut state, expire(60_000));
    assert!(open(&state, "pr-1", request("pr-1")).unwrap_err().to_string().contains("being removed"));
    assert_eq!(step(&state, 0), RemovalStep::Delete);
    assert!(!change(&mut state, forget.clone()));
    let removal = Plan { apps: Vec::new(), removed: vec![format!("/{PR}/web")], ..plan(PR, &json!({})) };
    apply(&mut state, Command::Put(Box::new(removal)));
    assert_eq!(step(&state, 0), RemovalStep::Forget);
    assert!(change(&mut state, forget));
    assert_eq!(
        Vec::from_iter(state.secrets().iter().map(|secret| &secret.name)),
        ["shop-preview-pr-10/key", "shop/key"]
    );
    assert!(!ProjectAccess::new(PR, &state).owns_volume(&format!("{PR}_data")));
    assert!(ProjectAccess::new("shop", &state).owns_volume("shop_data"));
    assert!(open(&state, "pr-1", request("pr-1")).is_ok(), "the name is free again");
}

//! Tests running Compose projects from tests, through `Cluster::up`.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use mesita::cluster::{Builder, Cluster, Command, Executor, Project, ProjectError, ProjectOptions};
use serde_json::{Value, json};

use crate::compose_folder::ComposeFolder;
use crate::engine::engine;
use crate::support::{own_run_id, request};

/// Longer than any step takes on a busy machine.
const SOON: Duration = Duration::from_secs(60);
/// Serves the files in `/data`.
const SERVER: &str = "echo run $(busybox hostname) | busybox tee -a /runs; exec httpd -f -p 80 -h /data";

fn builder() -> Builder {
    Cluster::builder().executor(Executor::Docker).testing().run_id(own_run_id())
}

/// A web server with everything fixed that two copies would fight over.
fn server(shop: &ComposeFolder) -> Value {
    let check =
        json!({ "test": "echo | busybox nc 127.0.0.1 80", "start_period": "90s", "start_interval": "200ms" });
    let fixed = json!({
        "container_name": shop.name, "ports": ["127.0.0.1:18999:80"], "volumes": ["data:/data", "/cache"], "healthcheck": check,
        "x-mesita": { "ingress": { "host": "shop.example", "port": 80 } }
    });
    json!({ "services": { "web": shop.service(SERVER, fixed) }, "volumes": { "data": { "name": shop.name } } })
}

fn page(url: &str, path: &str) -> String {
    String::from_utf8_lossy(&request(url, "GET", path, &[], b"").1).into_owned()
}

/// The names of the containers, networks and volumes of the copies of a project.
pub(crate) fn left(shop: &ComposeFolder) -> Vec<String> {
    let lists = ["/containers/json?all=true", "/networks", "/volumes"].map(|path| engine("GET", path, b"").1);
    let things =
        [&lists[0], &lists[1], &lists[2]["Volumes"]].map(Value::as_array).into_iter().flatten().flatten();
    let own = things.filter(|thing| thing["Labels"].to_string().contains(&shop.name));
    own.map(|thing| format!("{} {}", thing["Name"], thing["Names"])).collect()
}

#[test]
fn a_test_drives_the_services_of_its_project() {
    let Some(folder) = ComposeFolder::new() else { return };
    folder.save(&server(&folder));
    let (builder, path) = (builder(), folder.path());
    // Only futures that are `Send` can be spawned.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let test = runtime.spawn(async move {
        let cluster = builder.start().await.expect("a cluster");
        let shop = cluster.up(path).await?;
        use_commands_and_files(&shop).await?;
        crash_and_scale(&shop).await?;
        let web = shop.service("web")?;
        shop.down().await?;
        assert!(matches!(web.logs().await, Err(ProjectError::Removed)));
        Ok::<_, ProjectError>(())
    });
    runtime.block_on(test).expect("no panic").expect("no error");
    assert_eq!(left(&folder), [""; 0]);
}

async fn use_commands_and_files(shop: &Project) -> Result<(), ProjectError> {
    let web = shop.service("web")?;
    assert!(shop.service("wbe").expect_err("a typo").to_string().ends_with("did you mean \"web\"?"));
    assert!(matches!(web.url(18999), Err(ProjectError::NotPublished { .. })));
    web.write_file("/data/a", "written").await?;
    assert_eq!(web.read_file("/data/a").await?, b"written");
    assert!(matches!(web.write_file("/data", "").await, Err(ProjectError::Invalid(_))));
    let command =
        Command::shell("cat - /data/a; echo $A $(id -u) >&2; exit 3").stdin("in ").env("A", "b").user("7");
    for output in [web.exec(command.clone()).await?, web.run(command).await?] {
        assert_eq!((output.code, &*output.stdout, &*output.stderr), (3, "in written", "b 7\n"));
    }
    Ok(())
}

async fn crash_and_scale(shop: &Project) -> Result<(), ProjectError> {
    let web = shop.service("web")?;
    let (url, first) = (web.url(80)?, web.wait_for_log("run ", SOON).await? + "\n");
    let mark = web.log_mark().await?;
    assert_eq!(web.logs_after(mark).await?, "");
    web.kill().await?;
    assert_eq!(web.wait_exit(SOON).await?, 137);
    shop.wait_healthy(SOON).await?;
    web.wait_for_log_after(mark, "run ", SOON).await?;
    web.scale(2).await?;
    shop.wait_healthy(SOON).await?;
    web.exec(["busybox", "cp", "/runs", "/data/runs"]).await?.check()?;
    assert_eq!(page(&url, "/runs"), first.repeat(2), "the first container has started exactly twice");
    assert_eq!(page(&web.replica(2).url(80)?, "/a"), "written");
    web.pause().await?;
    let problem = shop.wait_healthy(Duration::from_millis(100)).await.expect_err("it is paused").to_string();
    assert!(problem.contains("web-2 (paused)") && problem.contains(&first), "{problem}");
    Ok(())
}

#[test]
fn the_start_of_a_killed_replica_leaves_the_others_alone() -> Result<(), ProjectError> {
    let Some(folder) = ComposeFolder::new() else { return Ok(()) };
    let node = folder.service("exec sleep 1000", json!({ "deploy": { "replicas": 3 } }));
    folder.save(&json!({ "services": { "node": node } }));
    let cluster = builder().start_blocking().expect("a cluster");
    let shop = cluster.up(folder.path())?;
    let node = shop.service("node")?;
    let pids = || {
        [1, 2, 3].map(|at| {
            engine("GET", &format!("/containers/{}-node-{at}/json", shop.name()), b"").1["State"]["Pid"]
                .take()
        })
    };
    let first = pids();
    node.replica(2).kill()?;
    node.replica(3).kill()?;
    node.replica(2).start()?;
    let second = pids();
    assert!(second[0] == first[0] && second[1] != 0 && second[2] == 0, "{first:?} {second:?}");
    shop.wait_healthy(SOON)?;
    assert!(pids()[..2] == second[..2] && pids()[2] != 0);
    node.stop()?;
    assert!(matches!(node.replica(1).start(), Err(ProjectError::Invalid(_))));
    Ok(())
}

#[test]
fn copies_share_their_images_and_return_to_their_own_checkpoints() -> Result<(), ProjectError> {
    let Some(folder) = ComposeFolder::new() else { return Ok(()) };
    let mut file = server(&folder);
    let recipe = format!("FROM {}\nARG A\nENV A=$$A", folder.name);
    file["services"]["web"]["build"] = json!({ "dockerfile_inline": recipe, "args": { "A": "${A}" } });
    file["services"]["web"]["image"] = json!(format!("{}-built", folder.name));
    file["services"]["seed"] = folder.service("echo seeded >> /data/a", json!({ "volumes": ["data:/data"] }));
    file["services"]["web"]["depends_on"] =
        json!({ "seed": { "condition": "service_completed_successfully" } });
    folder.save(&file);
    let _images = BuiltImages(format!("{}-built", folder.name));
    let cluster = builder().start_blocking().expect("a cluster");
    let up = |value: &str| cluster.up(ProjectOptions::new(folder.path()).var("A", value));
    let (shop, other) = std::thread::scope(|scope| {
        let other = scope.spawn(|| up("2"));
        (up("1"), other.join().expect("no panic"))
    });
    let (shop, other) = (shop?, other?);
    let shell = |service: &mesita::cluster::BlockingService, line| {
        Ok::<_, ProjectError>(service.exec(Command::shell(line))?.check()?.stdout)
    };
    let (web, others) = (shop.service("web")?, other.service("web")?);
    assert_eq!([shell(&web, "echo $A")?, shell(&others, "echo $A")?], ["1\n", "2\n"]);

    let describe = "cd /data; busybox stat -c '%N %u:%g %a %h' . * /cache/*; cat a /cache/*";
    shell(
        &web,
        "cd /data; echo 1 > /cache/c; busybox ln a hard; busybox ln -s a soft; busybox chown 5:6 a .; busybox chmod 2751 a .",
    )?;
    let (saved, url) = (shell(&web, describe)?, web.url(80)?);
    let checkpoint = shop.checkpoint()?;
    shell(
        &web,
        "cd /data; echo more >> a; busybox rm soft; echo > new; echo > /cache/new; busybox chmod 700 .",
    )?;
    web.stop()?;
    shop.reset(&checkpoint)?;
    assert_eq!((shell(&web, describe)?, page(&url, "/soft")), (saved, "seeded\n".to_owned()));
    assert_eq!(shell(&others, "ls /data")?, "a\n");
    assert!(matches!(other.reset(&checkpoint), Err(ProjectError::Invalid(_))));

    drop((shop, cluster, other));
    assert_eq!(left(&folder), [""; 0]);
    Ok(())
}

#[test]
fn a_project_without_volumes_has_checkpoints() -> Result<(), ProjectError> {
    let Some(folder) = ComposeFolder::new() else { return Ok(()) };
    folder.save(&json!({ "services": { "web": folder.service("exec sleep 1000", json!({})) } }));
    let cluster = builder().start_blocking().expect("a cluster");
    let shop = cluster.up(folder.path())?;
    let (checkpoint, web) = (shop.checkpoint()?, shop.service("web")?);
    web.exec(Command::shell("echo > /later"))?.check()?;
    shop.reset(&checkpoint)?;
    assert!(!web.exec(Command::shell("ls /"))?.check()?.stdout.contains("later"));
    web.pause()?;
    assert!(shop.report().contains("  web: paused\n"), "{}", shop.report());
    Ok(())
}

/// An ACL in the kernel's format, which gives the user 1234 all permissions and the owning group none.
#[cfg(target_os = "linux")]
fn acl() -> Vec<u8> {
    let entries =
        [(1_u16, 7_u16, u32::MAX), (2, 7, 1234), (4, 0, u32::MAX), (16, 7, u32::MAX), (32, 0, u32::MAX)];
    let mut bytes = 2_u32.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        bytes.extend([&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat());
    }
    bytes
}

#[cfg(target_os = "linux")]
#[test]
fn a_reset_restores_extended_attributes_and_acls() -> Result<(), ProjectError> {
    use std::os::unix::fs::MetadataExt as _;

    use rustix::fs::{XattrFlags, getxattr, removexattr, setxattr};

    let Some(folder) = crate::harness::needs::is_root().then(ComposeFolder::new).flatten() else {
        return Ok(());
    };
    let web = folder.service("exec sleep 1000", json!({ "volumes": ["data:/data"] }));
    folder.save(&json!({ "services": { "web": web }, "volumes": { "data": {} } }));
    let cluster = builder().start_blocking().expect("a cluster");
    let shop = cluster.up(folder.path())?;
    // The directory has more entries than one read returns, and the link must not be followed.
    let fill = "cd /data; mkdir -p a/b; for n in $(busybox seq 200); do echo > a/b/$n; done; busybox ln -s / a/link; \
                busybox chown -R 70:70 a/b; busybox chmod 2700 a/b";
    shop.service("web")?.exec(Command::shell(fill))?.check()?;
    let volume = engine("GET", &format!("/volumes/{}_data", shop.name()), b"").1;
    let root = std::path::PathBuf::from(volume["Mountpoint"].as_str().expect("a path"));
    let mut attributes = vec![
        (root.clone(), "user.empty", Vec::new()),
        (root.join("a/b"), "system.posix_acl_access", acl()),
        (root.join("a/b"), "system.posix_acl_default", acl()),
    ];
    attributes.extend((1..=200).map(|n| (root.join(format!("a/b/{n}")), "user.checksum", vec![0, n, 0])));
    for (path, name, value) in &attributes {
        setxattr(path, *name, value, XattrFlags::empty()).expect("the file system has attributes");
    }
    // Docker's archive omits a socket, so its ACL cannot be restored.
    drop(std::os::unix::net::UnixListener::bind(root.join("s")).expect("a socket"));
    setxattr(root.join("s"), "system.posix_acl_access", &acl(), XattrFlags::empty()).expect("an ACL");

    let checkpoint = shop.checkpoint()?;
    removexattr(root.join("a/b/1"), "user.checksum").expect("removed");
    shop.reset(&checkpoint)?;
    for (path, name, value) in &attributes {
        let mut found = [0; 64];
        let length = getxattr(path, *name, &mut found);
        assert_eq!(length.map(|length| &found[..length]), Ok(&value[..]), "{name} of {}", path.display());
    }
    assert_eq!(root.join("a/b").metadata().expect("a directory").mode() & 0o7777, 0o2770);
    Ok(())
}

#[test]
fn a_project_outlives_the_first_master() -> Result<(), ProjectError> {
    let Some(folder) = ComposeFolder::new() else { return Ok(()) };
    folder.save(&json!({ "services": { "web": folder.service("exec sleep 1000", json!({})) } }));
    let cluster = builder().masters(3).start_blocking().expect("a cluster");
    let shop = cluster.up(folder.path())?;
    cluster.kill_master(0).expect("it runs");
    shop.wait_healthy(SOON)?;
    shop.service("web")?.restart()?;
    shop.down()?;
    assert_eq!(left(&folder), [""; 0]);
    Ok(())
}

/// Drops `work` as soon as the cluster has stopped the service web for it.
async fn cancel_while_stopped<T>(shop: &Project, work: impl Future<Output = T>) -> Result<(), ProjectError> {
    let stopped = async {
        while !shop.status().await?.services["web"].is_stopped {}
        Ok(())
    };
    tokio::select! {
        _ = Box::pin(work) => panic!("the service was never seen stopped"),
        stopped = stopped => stopped,
    }
}

#[test]
fn a_wait_for_health_notices_a_cancelled_checkpoint_or_reset() -> Result<(), ProjectError> {
    let Some(folder) = ComposeFolder::new() else { return Ok(()) };
    let web = folder.service("exec sleep 1000", json!({ "volumes": ["data:/data"] }));
    folder.save(&json!({ "services": { "web": web }, "volumes": { "data": {} } }));
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let cluster = builder().start().await.expect("a cluster");
        let shop = cluster.up(folder.path()).await?;
        let checkpoint = shop.checkpoint().await?;
        cancel_while_stopped(&shop, shop.checkpoint()).await?;
        shop.wait_healthy(SOON).await?;
        shop.service("web")?.exec(Command::shell("true")).await?.check()?;

        cancel_while_stopped(&shop, shop.reset(&checkpoint)).await?;
        let refusal = shop.wait_healthy(SOON).await.expect_err("the service is down").to_string();
        assert!(refusal.contains("call `reset` again"), "{refusal}");
        shop.reset(&checkpoint).await?;
        shop.wait_healthy(SOON).await
    })
}

#[test]
fn a_wait_for_health_refuses_after_a_failed_reset() -> Result<(), ProjectError> {
    let Some(folder) = ComposeFolder::new() else { return Ok(()) };
    let check = json!({ "test": "test ! -e /project/sick", "interval": "200ms", "retries": 3 });
    let settings = json!({ "volumes": ["data:/data", ".:/project"], "healthcheck": check });
    let web = folder.service("exec sleep 1000", settings);
    folder.save(&json!({ "services": { "web": web }, "volumes": { "data": {} } }));
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let cluster = builder().start().await.expect("a cluster");
        let shop = cluster.up(folder.path()).await?;
        let checkpoint = shop.checkpoint().await?;
        std::fs::write(folder.path().join("sick"), "").expect("written");
        shop.reset(&checkpoint).await.expect_err("the service is unhealthy");
        std::fs::remove_file(folder.path().join("sick")).expect("removed");
        let refusal = shop.wait_healthy(SOON).await.expect_err("no reset has succeeded").to_string();
        assert!(refusal.contains("call `reset` again"), "{refusal}");
        Ok(())
    })
}

#[test]
fn a_wait_for_health_starts_what_a_failed_checkpoint_has_left_stopped() -> Result<(), ProjectError> {
    let Some(folder) = ComposeFolder::new() else { return Ok(()) };
    let check = json!({ "test": "test ! -e /project/sick", "interval": "200ms", "retries": 3 });
    let settings = json!({ "volumes": ["data:/data", ".:/project"], "healthcheck": check });
    let db = folder.service("exec sleep 1000", settings);
    // A completed job between the two makes them start in stages.
    let after_db = json!({ "depends_on": { "db": { "condition": "service_healthy" } } });
    let seed = folder.service("true", after_db);
    let after_seed = json!({ "depends_on": { "seed": { "condition": "service_completed_successfully" } } });
    let web = folder.service("exec sleep 1000", after_seed);
    folder.save(&json!({ "services": { "db": db, "seed": seed, "web": web }, "volumes": { "data": {} } }));
    let cluster = builder().start_blocking().expect("a cluster");
    let shop = cluster.up(folder.path())?;
    std::fs::write(folder.path().join("sick"), "").expect("written");
    shop.checkpoint().expect_err("the database is unhealthy after its stop");
    std::fs::remove_file(folder.path().join("sick")).expect("removed");
    shop.service("db")?.restart()?;
    shop.wait_healthy(SOON)?;
    shop.service("web")?.exec(Command::shell("true"))?.check().map(drop)
}

#[test]
fn a_wait_for_health_lasts_until_a_sidecar_has_the_new_network_of_its_service() -> Result<(), ProjectError> {
    let Some(folder) = ComposeFolder::new() else { return Ok(()) };
    let vpn = folder.service("exec sleep 1000", json!({}));
    let sidecar = folder.service("exec sleep 1000", json!({ "network_mode": "service:vpn" }));
    folder.save(&json!({ "services": { "vpn": vpn, "sidecar": sidecar } }));
    let cluster = builder().start_blocking().expect("a cluster");
    let shop = cluster.up(folder.path())?;
    shop.service("vpn")?.kill()?;
    shop.wait_healthy(SOON)?;
    let devices = shop.service("sidecar")?.exec(Command::shell("cat /proc/net/dev"))?.check()?.stdout;
    assert!(devices.contains("eth0"), "{devices}");

    shop.service("vpn")?.stop()?;
    shop.wait_healthy(SOON)
}

#[test]
fn a_signal_without_a_name_and_a_start_without_containers_are_refused() -> Result<(), ProjectError> {
    let Some(folder) = ComposeFolder::new() else { return Ok(()) };
    folder.save(&json!({ "services": { "web": folder.service("exec sleep 1000", json!({})) } }));
    let cluster = builder().start_blocking().expect("a cluster");
    let shop = cluster.up(folder.path())?;
    let web = shop.service("web")?;
    let refusal = web.signal("").expect_err("the engine would send KILL").to_string();
    assert!(refusal.contains("such as HUP"), "{refusal}");
    web.exec(Command::shell("true"))?.check()?;

    web.scale(0)?;
    for outcome in [web.start(), web.restart()] {
        let refusal = outcome.expect_err("nothing runs").to_string();
        assert!(refusal.contains("use `scale` to add some"), "{refusal}");
    }
    Ok(())
}

#[test]
fn a_fault_applies_to_a_restarted_service_when_the_restart_returns() -> Result<(), ProjectError> {
    let Some(folder) = ComposeFolder::new() else { return Ok(()) };
    folder.save(&json!({ "services": { "web": folder.service(SERVER, json!({ "ports": ["80"], "tmpfs": "/data" })) } }));
    let cluster = builder().start_blocking().expect("a cluster");
    let shop = cluster.up(folder.path())?;
    let web = shop.service("web")?;
    let _outage = shop.link("@test", "web")?.cut()?;
    web.restart()?;
    // The relay's device shows in the network of the container.
    let devices = web.exec(Command::shell("cat /proc/net/dev"))?.check()?.stdout;
    assert!(devices.contains("mesita"), "{devices}");
    Ok(())
}

#[test]
fn a_copy_that_would_miss_a_tmpfs_is_refused() -> Result<(), ProjectError> {
    let Some(folder) = ComposeFolder::new() else { return Ok(()) };
    let mounts =
        json!({ "tmpfs": "/scratch", "volumes": ["/scratch/kept", { "type": "tmpfs", "target": "/long" }] });
    folder.save(&json!({ "services": { "web": folder.service("exec sleep 1000", mounts) } }));
    let cluster = builder().start_blocking().expect("a cluster");
    let shop = cluster.up(folder.path())?;
    let web = shop.service("web")?;
    for path in ["/scratch/file", "/long/file", "/dev/shm/file", "/scratch/kept/file", "/scratchy"] {
        // Podman reaches all of them.
        match web.write_file(path, "text") {
            Ok(()) => assert_eq!(web.exec(Command::new(["cat", path]))?.stdout, "text", "{path}"),
            Err(error) => assert!(
                error.to_string().contains("is a tmpfs") && !path.contains("kept") && path != "/scratchy",
                "{error}"
            ),
        }
    }
    Ok(())
}

/// Removes the tags of a repository.
struct BuiltImages(String);

impl Drop for BuiltImages {
    fn drop(&mut self) {
        let images = engine("GET", "/images/json", b"").1;
        let tags = images
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|image| image["RepoTags"].as_array())
            .flatten();
        for tag in tags.filter_map(Value::as_str).filter(|tag| tag.contains(&self.0)) {
            engine("DELETE", &format!("/images/{tag}?force=true"), b"");
        }
    }
}

#[test]
#[ignore = "it is the test that the next one kills"]
fn the_test_that_panics_and_is_killed() {
    let Some(path) = std::env::var_os("MESITA_TEST_PROJECT") else { return };
    let cluster = builder().start_blocking().expect("a cluster");
    let _kept = cluster.up(&path).expect("healthy");
    let failing = cluster.up(&path).expect("healthy");
    let failed = std::thread::spawn(move || panic!("with {}", { failing }.name())).join();
    eprintln!("waiting to be killed: {}", failed.is_err());
    std::thread::park();
}

#[test]
fn a_failure_is_explained_and_nothing_stays_even_after_a_kill() {
    let Some(folder) = ComposeFolder::new() else { return };
    folder.save(&server(&folder));
    let fake = Cluster::builder().start_blocking().expect("a cluster");
    assert!(fake.up(folder.path()).expect_err("no containers").to_string().contains("Executor::Docker"));

    let mut child = std::process::Command::new(std::env::current_exe().expect("this program"))
        .args(["--exact", "test_projects::the_test_that_panics_and_is_killed", "--ignored", "--nocapture"])
        .env("MESITA_TEST_PROJECT", folder.path())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("this program starts");
    let lines = BufReader::new(child.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    let printed =
        Vec::from_iter(lines.take_while(|line| !line.starts_with("waiting to be killed"))).join("\n");
    let before = left(&folder);
    // tests/outside shows the work of a watchdog. Without one, the next test removes the project.
    crate::embedding::kill_watchdogs(child.id());
    child.kill().expect("killed");
    child.wait().expect("ours");
    assert!(printed.contains("web: healthy") && printed.contains("| run "), "{printed}");
    assert_eq!(before.len(), 4, "only the project without a panic is there: {before:?}");

    let cluster = builder().start_blocking().expect("a cluster");
    let broken = "services: {web: {command: [sh, -c, 'echo no database; exit 4']}}";
    let error = cluster.up(ProjectOptions::new(folder.path()).override_yaml(broken)).expect_err("it exits");
    let ProjectError::Failed { report, .. } = &error else { panic!("{error}") };
    assert!(report.contains("web: exited with code 4") && report.contains("| no database"), "{report}");
    // Another test may have begun the removal first.
    crate::support::wait_for("the removal", || left(&folder).is_empty().then_some(()));
}

#[test]
fn one_container_needs_no_file_keeps_its_cluster_and_owns_the_files_that_it_gets() -> Result<(), ProjectError>
{
    let Some(folder) = ComposeFolder::new() else { return Ok(()) };
    let options = ProjectOptions::container("web", &folder.name, [80])
        .service_env("web", "PRICE", "$5")
        .service_command("web", ["httpd", "-f", "-h", "/www"])
        .override_yaml("services: {web: {user: '1234:56', pull_policy: never, sysctls: [net.ipv4.ip_unprivileged_port_start=0]}}");
    let project = builder().start_blocking().expect("a cluster").up(options)?;
    let web = project.service("web")?;
    let files = folder.path().join("files");
    std::fs::create_dir(&files).expect("a folder");
    std::os::unix::fs::symlink("../a", files.join("link")).expect("a link");
    web.write_file("/www/a", "written")?;
    web.copy_in(&files, "/www")?;
    let owners =
        web.exec(Command::shell("echo $PRICE; cd /www; busybox stat -c %u:%g a files files/link"))?;
    assert_eq!(owners.check()?.stdout, "$5\n1234:56\n1234:56\n1234:56\n");
    web.restart()?;
    project.wait_healthy(SOON)?;
    assert_eq!(page(&web.url(80)?, "/files/link"), "written");
    Ok(())
}

#[test]
fn a_build_leaves_the_images_of_the_developer_alone_and_uses_its_own_base() -> Result<(), ProjectError> {
    let Some(folder) = ComposeFolder::new() else { return Ok(()) };
    let base = format!("{}-base", folder.name);
    let _images = [BuiltImages(base.clone()), BuiltImages(format!("{}-web", folder.name))];
    assert_eq!(engine("POST", &format!("/images/{}/tag?repo={base}", folder.name), b"").0, 201);
    let id_of = |image: &str| engine("GET", &format!("/images/{image}/json"), b"").1["Id"].take();
    let built = |recipe: String| json!({ "build": { "dockerfile_inline": recipe }, "command": ["sleep", "1000"], "init": true });
    let mut services = json!({ "base": built(format!("FROM {}\nENV FROM_BASE=new", folder.name)), "web": built(format!("FROM {base}")) });
    services["web"]["depends_on"] = json!(["base"]);
    folder.save(&json!({ "name": folder.name, "services": services }));
    let project = builder().start_blocking().expect("a cluster").up(folder.path())?;
    assert_eq!(project.service("web")?.exec(Command::shell("echo $FROM_BASE"))?.stdout, "new\n");
    assert_eq!([id_of(&base), id_of(&format!("{}-web", folder.name))], [id_of(&folder.name), Value::Null]);
    Ok(())
}

#[test]
fn commands_inside_a_test_use_its_images_and_files() {
    let Some(folder) = ComposeFolder::new() else { return };
    let [app, tools] = ["app", "tools"].map(|name| format!("{}-{name}", folder.name));
    let _images = [BuiltImages(app.clone()), BuiltImages(tools.clone())];
    // The developer's images lack the variables that the builds set.
    for image in [&app, &tools] {
        assert_eq!(engine("POST", &format!("/images/{}/tag?repo={image}", folder.name), b"").0, 201);
    }
    let built = |image: &str, recipe: String| json!({ "image": image, "build": { "dockerfile_inline": recipe }, "command": ["sleep", "1000"], "init": true });
    let mut services = json!({
        "web": built(&app, format!("FROM {}\nENV APP=new", folder.name)),
        "migrate": { "image": app, "profiles": ["tools"] },
        "lint": built(&tools, format!("FROM {app}\nENV TOOLS=new")),
    });
    services["lint"]["profiles"] = json!(["tools"]);
    folder.save(&json!({ "name": folder.name, "services": services }));
    let overrides = json!({ "services": { "web": { "environment": { "STAGE": "test" } } } });
    std::fs::write(folder.path().join("test.yaml"), overrides.to_string()).expect("written");
    let printed = |flags: &[&str], script: &str| {
        let script = format!("show='echo \"$APP,$TOOLS,$STAGE\"'; {script}");
        let rest = ["compose.yaml", "test.yaml", "--", "sh", "-ec", &script, env!("CARGO_BIN_EXE_mesita")];
        let output = folder.run(&[&["with"], flags, &rest].concat());
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let lines = String::from_utf8_lossy(&output.stdout).into_owned();
        Vec::from_iter(lines.lines().filter(|line| line.matches(',').count() == 2).map(str::to_owned))
    };
    let script = r#"
        $0 run web sh -c "$show"
        $0 compose run --rm -T migrate sh -c "$show"
        $0 compose run --rm -T lint sh -c "$show"
        $0 compose up -d web
        $0 compose exec -T web sh -c "$show""#;
    assert_eq!(printed(&["--isolate"], script), ["new,,test", "new,,", "new,new,", "new,,test"]);
    let id_of = |image: &str| engine("GET", &format!("/images/{image}/json"), b"").1["Id"].take();
    assert_eq!([id_of(&app), id_of(&tools)], [id_of(&folder.name), id_of(&folder.name)]);
    assert_eq!(printed(&[], r#"$0 run web sh -c "$show""#), [",,test"]);
}

#[test]
fn with_build_tests_the_current_source() {
    let Some(folder) = ComposeFolder::new() else { return };
    let _images = BuiltImages(format!("{}-web", folder.name));
    let version_under_test = |version: &str, flags: &[&str]| {
        let recipe = format!("FROM {}\nENV VERSION={version}", folder.name);
        let web =
            json!({ "build": { "dockerfile_inline": recipe }, "command": ["sleep", "1000"], "init": true });
        folder.save(&json!({ "name": folder.name, "services": { "web": web } }));
        let test = [
            "compose.yaml",
            "--",
            env!("CARGO_BIN_EXE_mesita"),
            "exec",
            "-T",
            "web",
            "sh",
            "-c",
            "echo $VERSION",
        ];
        let output = folder.run(&[&["with"], flags, &test].concat());
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    };
    assert_eq!(version_under_test("1", &[]), "1");
    assert_eq!(version_under_test("2", &[]), "1");
    assert_eq!(version_under_test("2", &["--build"]), "2");
}

#[test]
fn a_migration_without_a_restart_key_has_ended_when_the_project_is_up() -> Result<(), ProjectError> {
    let Some(folder) = ComposeFolder::new() else { return Ok(()) };
    let with_data = |script| folder.service(script, json!({ "volumes": ["data:/data"] }));
    let services = json!({ "db-migrate": with_data("sleep 4; echo done >/data/schema"), "worker": with_data("exec sleep 1000") });
    folder.save(&json!({ "services": services, "volumes": { "data": {} } }));
    let project = builder().start_blocking().expect("a cluster").up(folder.path())?;
    assert_eq!(project.service("worker")?.read_file("/data/schema")?, b"done\n");
    Ok(())
}

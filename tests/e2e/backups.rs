//! Tests backups declared in a Compose file: encryption, pausing, dumps, verification, and restoring a lost cluster.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::compose_folder::ComposeFolder;
use crate::engine::{engine, remove_volumes_named};
use crate::harness::needs::is_root;
use crate::ingress::set_secret;
use crate::nodes::{Node, command};
use crate::seaweed::{LOGIN, Seaweed};
use crate::support::{output_of, own_run_id, wait_for};

/// A node with a database that refuses to start if its volume has the file `broken`.
struct Shop {
    node: Node,
    folder: ComposeFolder,
    volume: String,
}

fn start_node(folder: &ComposeFolder, arguments: &[&str]) -> Node {
    let data = folder.path().join("node");
    Node::of(&data, command(&data, arguments).args(["--name", "one"]).env("MESITA_RUN_ID", own_run_id()))
}

fn save(folder: &ComposeFolder, backup: Option<Value>) {
    let script = "if [ -e /data/broken ]; then echo bad page; exit 7; fi; echo start >>/data/starts; : >/ready; exec sleep 1000";
    let check = json!({ "test": "test -e /ready", "interval": "1s", "retries": 100 });
    let db = folder.service(script, json!({ "volumes": ["data:/data", "./motto:/motto:ro", "/unnamed"], "secrets": ["password"], "healthcheck": check }));
    for (name, text) in [("motto", "never lose a row"), ("password", "open sesame")] {
        fs::write(folder.path().join(name), text).expect("written");
    }
    let data = backup.map(|mut backup| {
        backup["pause"] = json!(backup["dump"].is_null());
        if backup["to"].is_null() {
            backup["to"] = json!(format!("node:one:{}/store", folder.path().display()));
        }
        json!({ "x-mesita": { "backup": backup } })
    });
    folder.save(&json!({ "services": { "db": db }, "volumes": { "data": data }, "secrets": { "password": { "file": "password" } } }));
}

impl Shop {
    /// `None` if the test is skipped.
    fn start(backup: Option<Value>) -> Option<Self> {
        let folder = is_root().then(ComposeFolder::new)??;
        save(&folder, backup);
        let shop = Self {
            node: start_node(&folder, &["--bootstrap"]),
            volume: format!("{}_data", folder.name),
            folder,
        };
        shop.run("deploy");
        fs::write(shop.file("customers"), "Ada Lovelace").expect("written");
        Some(shop)
    }

    /// A shop with a key and one backup.
    fn with_backup() -> Option<Self> {
        let shop = Self::start(Some(json!({ "schedule": "0 0 29 2 *" })))?;
        shop.run("volume backup-key recovery.key");
        shop.run("volume backup DATA");
        Some(shop)
    }

    /// Runs a command in which DATA stands for the volume. What follows two spaces is one argument.
    fn try_run(&self, line: &str) -> Result<String, String> {
        let (line, address) = (line.replace("DATA", &self.volume), self.node.master());
        let mut parts = line.split("  ");
        let words = parts.next().into_iter().flat_map(|words| words.split(' ')).chain(parts);
        let mut command = self.folder.command(&words.chain(["--addr", &address]).collect::<Vec<_>>());
        let login = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].into_iter().zip(LOGIN.split(':'));
        let output = output_of(command.envs(login).env_remove("AWS_SESSION_TOKEN"));
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(said) } else { Err(said) }
    }

    fn run(&self, line: &str) -> String {
        self.try_run(line).expect(line)
    }

    fn refuses(&self, line: &str, words: &str) {
        let said = self.try_run(line).expect_err(line);
        assert!(said.contains(words), "{line}: {said}");
    }

    fn inside(&self, script: &str) -> String {
        self.folder.says(&["--addr", &self.node.master(), "exec", "db", "sh", "-c", script])
    }

    fn listed(&self, list: &str) -> Value {
        serde_json::from_str::<Value>(&self.run("volume backups --json")).expect("JSON")[list].take()
    }

    fn file(&self, name: &str) -> PathBuf {
        let volume = engine("GET", &format!("/volumes/{}", self.volume), b"").1;
        PathBuf::from(volume["Mountpoint"].as_str().expect("a volume")).join(name)
    }

    fn text(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).expect("read")
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        drop(self.try_run("down --volumes"));
        remove_volumes_named(&self.folder.name);
    }
}

#[test]
fn a_declared_backup_comes_and_goes_with_releases_and_never_restarts_its_service() {
    let Some(shop) = Shop::start(None) else { return };
    let (Ok(said) | Err(said)) = shop.try_run("doctor");
    assert!(said.contains(&format!("no scheduled backups: {}", shop.volume)), "{said}");
    save(
        &shop.folder,
        Some(
            json!({ "schedule": "*/5 * * * * *", "keep": { "daily": 7 }, "verify_command": "grep Ada /data/customers" }),
        ),
    );
    assert!(shop.run("plan").contains("daily"));
    assert!(shop.run("deploy").contains("cannot be backed up yet: the cluster has no backup key"));
    shop.refuses("volume backup-key compose.yaml", "exists");
    assert!(shop.run("volume backup-key recovery.key").contains("store this file outside the cluster"));
    shop.refuses("volume backup-key second.key", "already has a backup key");
    wait_for("a verified backup", || shop.listed("backups")[0]["verified"].is_string().then_some(()));
    save(&shop.folder, None);
    shop.run("deploy");
    wait_for("the end of the schedule and of its transfers", || {
        let transfers: Value = serde_json::from_str(&shop.run("volume transfers --json")).expect("JSON");
        let have_ended = transfers["transfers"].as_array()?.iter().all(|one| one["ended"].is_string());
        (have_ended && shop.listed("schedules") == json!([])).then_some(())
    });
    assert_eq!((shop.text("starts").as_str(), shop.folder.containers("db").len()), ("start\n", 1));
    assert!(shop.listed("backups")[0].is_object(), "the backups stay");
}

#[test]
fn a_node_that_was_killed_during_the_pause_of_a_backup_unpauses_without_an_order() {
    let Some(mut shop) = Shop::start(None) else { return };
    let container = shop.folder.containers("db").remove(0)["Id"].as_str().expect("an id").to_owned();
    let is_paused =
        || engine("GET", &format!("/containers/{container}/json"), b"").1["State"]["Paused"] == true;
    shop.node.kill();
    // What the step records and does before it copies.
    let spool = shop.folder.path().join("node/agent-0/work/transfers");
    fs::create_dir_all(&spool).expect("created");
    fs::write(spool.join("containers-7.json"), json!({ "paused": [container] }).to_string())
        .expect("written");
    engine("POST", &format!("/containers/{container}/pause"), b"");
    assert!(is_paused());

    shop.node = start_node(&shop.folder, &[]);
    wait_for("the end of the pause", || (!is_paused()).then_some(()));
}

#[test]
fn a_laptop_ignores_declared_backups() {
    let Some(folder) = ComposeFolder::new() else { return };
    save(&folder, Some(json!({ "schedule": "* * * * * *" })));
    let up = folder.run(&["up", "-d"]);
    assert!(up.status.success() && !String::from_utf8_lossy(&up.stderr).contains("backup"), "{up:?}");
    assert!(!folder.says(&["volume", "backups"]).contains("backed up"));
}

#[test]
fn only_a_whole_archive_with_its_key_replaces_the_data() {
    let Some(shop) = Shop::with_backup() else { return };
    let here = |name: &str| shop.folder.path().join(name);
    let archive = here("store").join(shop.listed("backups")[0]["file"]["name"].as_str().expect("a name"));
    let good = fs::read(&archive).expect("read");
    assert!(["Lovelace", "customers"].iter().all(|word| !String::from_utf8_lossy(&good).contains(word)));
    shop.run("volume backup DATA --pause --to plain.tar");
    let (plain, mut changed) = (fs::read(here("plain.tar")).expect("read"), good.clone());
    assert!(String::from_utf8_lossy(&plain).contains("Lovelace"), "a file on this machine stays as it was");
    changed[good.len() - 50] ^= 1;
    fs::write(shop.file("customers"), "Grace Hopper").expect("written");
    for bytes in [&changed, &good[..good.len() - 1], &plain] {
        fs::write(&archive, bytes).expect("written");
        shop.refuses("volume restore DATA --yes", "the backup is corrupt");
    }
    fs::write(&archive, &good).expect("written");
    shop.run("secret rm backup-recipients");
    shop.run("volume backup-key second.key");
    shop.run("volume verify DATA");

    // As in a new cluster.
    shop.run("secret rm backup-identities");
    fs::write(here("download"), &good).expect("written");
    set_secret(&shop.node, "backup-recovery-key", &fs::read_to_string(here("second.key")).expect("read"));
    shop.refuses("volume restore DATA --yes --from download", "none of the cluster's keys can decrypt");
    assert_eq!([shop.text("customers"), shop.text("starts")], ["Grace Hopper", "start\n"]);
    set_secret(&shop.node, "backup-recovery-key", &fs::read_to_string(here("recovery.key")).expect("read"));
    let said = shop.run("volume restore DATA --yes --from download");
    assert!(
        said.contains("continues if you interrupt this command; to stop it, run `mesita volume cancel "),
        "{said}"
    );
    assert_eq!(shop.text("customers"), "Ada Lovelace");
}

#[test]
fn a_verification_sees_only_the_backup_and_says_why_it_fails() {
    let Some(shop) = Shop::with_backup() else { return };
    fs::write(shop.file("broken"), "").expect("written");
    shop.run("volume verify DATA --command  ! grep eth /proc/net/dev && rm /data/customers");
    shop.refuses("volume verify DATA --command  echo no rows; exit 3", "exit code 3: no rows");
    shop.run("volume backup DATA");
    shop.refuses("volume verify DATA", "the service exited with code 7: bad page");
    assert!(shop.run("cluster status").contains("bad page") && shop.run("volume backups").contains("failed"));
    assert_eq!([shop.text("customers"), shop.text("starts")], ["Ada Lovelace", "start\n"]);
}

#[test]
fn a_verification_leaves_nothing_after_a_kill_of_its_node_and_a_cancel() {
    let Some(mut shop) = Shop::with_backup() else { return };
    let begun: Value =
        serde_json::from_str(&shop.run("volume verify DATA -d --json --command  sleep 1000")).expect("JSON");
    let scratch = format!("/containers/mesita-verify-{}-{}/json", shop.volume, begun["transfer"]["epoch"]);
    let mounted = wait_for("the container", || {
        let mounts = engine("GET", &scratch, b"").1["Mounts"].take();
        mounts.as_array()?.iter().find(|mount| mount["Destination"] == "/data")?["Source"]
            .as_str()
            .map(PathBuf::from)
    });
    shop.node.kill();
    // Dropping the old node would end its tasks.
    std::mem::forget(std::mem::replace(&mut shop.node, start_node(&shop.folder, &[])));
    shop.run("volume cancel 2");
    wait_for("the clean-up", || (engine("GET", &scratch, b"").0 == 404 && !mounted.exists()).then_some(()));
    assert!(shop.listed("backups")[0]["verified"].is_null());
}

fn dumping(dump: &str, load: &str) -> Value {
    json!({ "schedule": "0 0 29 2 *", "dump": dump, "load": load })
}

#[test]
fn a_dump_that_fails_is_no_backup_and_a_load_that_fails_replaces_nothing() {
    let Some(shop) = Shop::start(Some(dumping("sh /data/dump | cat", "echo bad row; exit 5"))) else {
        return;
    };
    shop.run("volume backup-key recovery.key");
    for (script, words) in [
        ("echo half; echo no more >&2; exit 4", "exit code 4: no more"),
        ("echo half; kill -9 $$", "exit code 137"),
        ("true", "the dump is empty"),
    ] {
        fs::write(shop.file("dump"), script).expect("written");
        shop.refuses("volume backup DATA", words);
    }
    assert_eq!(shop.listed("backups"), json!([]));
    // More than the buffers on the way hold, and no text.
    let rows: Vec<u8> = (0..=250).cycle().take(5 << 20).collect();
    fs::write(shop.file("rows"), &rows)
        .and_then(|()| fs::write(shop.file("dump"), "echo notice >&2; cat /data/rows"))
        .expect("written");
    shop.refuses("volume backup DATA", "is stored, but verification failed: the load command failed");
    shop.refuses("volume restore DATA --yes", "the load command failed: exit code 5");
    shop.run("volume verify DATA --load  cat >/data/by-hand  --command  test -s /data/by-hand");
    let unproved = "has never been loaded";
    assert!(shop.run("volume backups").contains(unproved) && shop.run("cluster status").contains(unproved));
    let declare = |load| {
        save(&shop.folder, Some(dumping("sh /data/dump | cat", load)));
        assert!(shop.run("deploy").contains(unproved));
    };
    declare("cat >/data/broken");
    shop.refuses("volume restore DATA --yes", "the service exited with code 7");
    declare("cat >/data/loaded");
    shop.run("volume verify DATA --command  test -s /data/loaded");
    assert!(!shop.run("deploy").contains(unproved) && !shop.run("cluster status").contains(unproved));
    assert_eq!([shop.text("customers"), shop.text("starts")], ["Ada Lovelace", "start\n"]);
    shop.run("volume restore DATA --yes");
    assert!(fs::read(shop.file("loaded")).expect("read") == rows && !shop.file("dump").exists());
}

#[test]
fn a_dump_ends_with_its_container_and_a_load_begins_anew_after_a_kill_of_its_node() {
    // The test ends this load with the file `go`.
    let load = "cat >>/data/customers; : >/data/waits; until [ -e /data/go ]; do sleep 0.1; done";
    let mut backup = dumping("cat /data/customers; sh /data/rest", load);
    backup["verify"] = json!(false);
    let Some(mut shop) = Shop::start(Some(backup)) else { return };
    shop.run("volume backup-key recovery.key");
    fs::write(shop.file("rest"), "").expect("written");
    shop.run("volume backup DATA");
    fs::write(shop.file("rest"), ": >/data/dumping; sleep 1000").expect("written");
    shop.run("volume backup DATA -d");
    wait_for("the dump", || shop.file("dumping").exists().then_some(()));
    fs::remove_file(shop.file("rest")).expect("removed, so that another attempt fails, too");
    shop.run("restart db");
    shop.refuses("volume transfers 2", "the dump command failed");

    let begun: Value = serde_json::from_str(&shop.folder.says(&[
        "--addr",
        &shop.node.master(),
        "volume",
        "restore",
        &shop.volume,
        "-dy",
        "--json",
    ]))
    .expect("JSON");
    let scratch = format!("/containers/mesita-verify-{}-{}/json", shop.volume, begun["transfer"]["epoch"]);
    let [waits, go] = ["waits", "go"].map(|name| shop.file("../mesita/incoming").join(name));
    wait_for("the load", || fs::remove_file(&waits).ok());
    shop.node.kill();
    std::mem::forget(std::mem::replace(&mut shop.node, start_node(&shop.folder, &[])));
    wait_for("the second load", || waits.exists().then_some(()));
    assert!(shop.file("dumping").exists(), "the service still has its data");
    fs::write(go, "").expect("written");
    shop.run("volume transfers 3");
    assert_eq!((shop.text("customers").as_str(), engine("GET", &scratch, b"").0), ("Ada Lovelace", 404));
    wait_for("the removal of the dump", || (!shop.file("../mesita/dump").exists()).then_some(()));
}

#[test]
fn a_dump_outlasts_a_restart_and_commands_that_meet_it_wait_or_cancel_it() {
    let dump = "cat /data/customers; if mv /data/slow /data/dumping; then sleep 1000; fi";
    let mut backup = dumping(dump, "cat >/data/customers");
    backup["verify"] = json!(false);
    let Some(shop) = Shop::start(Some(backup)) else { return };
    shop.run("volume backup-key recovery.key");
    let begin_slow_dump = || {
        fs::write(shop.file("slow"), "").expect("written");
        shop.run("volume backup DATA -d");
        wait_for("the dump", || fs::remove_file(shop.file("dumping")).ok());
    };
    begin_slow_dump();
    let mut second = shop.folder.command(&["--addr", &shop.node.master(), "volume", "backup", &shop.volume]);
    let mut second = second.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("started");
    let mut said = BufReader::new(second.stderr.take().expect("a pipe")).lines().map_while(Result::ok);
    assert!(said.any(|line| line.contains("waiting for the backup")));
    shop.run("restart db");
    assert!(second.wait().expect("ended").success(), "{:?}", Vec::from_iter(said));
    assert_eq!(shop.run("volume backups -q"), "1\n2\n");

    fs::write(shop.file("customers"), "").expect("written");
    begin_slow_dump();
    assert!(shop.run("volume restore DATA --yes").contains("this cancels the backup"));
    assert_eq!(shop.text("customers"), "Ada Lovelace");

    begin_slow_dump();
    shop.run("down --volumes");
    shop.refuses("volume transfers 5", "was canceled: its service was removed");
    assert_eq!(engine("GET", &format!("/volumes/{}", shop.volume), b"").0, 404);
}

#[test]
fn a_volume_is_removed_although_files_appear_next_to_its_data() {
    let Some(shop) = Shop::start(None) else { return };
    let customers = shop.file("customers");
    let directory = customers.ancestors().nth(2).expect("the volume's directory").to_owned();
    let own = directory.clone();
    // Like the node's reports about its volumes, but often enough to meet Docker's removal.
    let writer = std::thread::spawn(move || {
        let started = crate::support::now();
        while customers.exists() && started.elapsed() < crate::support::DEADLINE {
            std::thread::park_timeout(std::time::Duration::from_micros(50));
        }
        (0..1_000).take_while(|number| fs::create_dir(own.join(number.to_string())).is_ok()).count()
    });
    shop.run("down --volumes");
    let created = writer.join().expect("the writer");
    assert_eq!(engine("GET", &format!("/volumes/{}", shop.volume), b"").0, 404);
    assert!(!directory.exists(), "the directory remains after {created} new files");
}

#[test]
fn a_store_that_never_answers_holds_up_no_local_backup_and_no_restore() {
    let Some(shop) = Shop::with_backup() else { return };
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    set_secret(&shop.node, "backup/s3", LOGIN);
    let address = silent.local_addr().expect("bound");
    shop.run(&format!("volume backup DATA -d --pause --to s3://backups --s3-endpoint http://{address}"));
    let _connection = silent.accept().expect("the upload");
    fs::write(shop.file("customers"), "Grace Hopper").expect("written");
    shop.run("volume backup DATA");
    fs::remove_file(shop.file("customers")).expect("removed");
    shop.run("volume restore DATA --yes");
    assert_eq!(shop.text("customers"), "Grace Hopper");
    assert!(shop.run("volume transfers").contains("the backup destination is slow or not responding"));
}

impl Shop {
    /// A shop with a backup in a bucket, and the command that restores its cluster from there.
    fn with_bucket(backup: Value) -> Option<(Self, Seaweed, String)> {
        let store = Seaweed::start()?;
        let backup = in_bucket(backup, &store);
        let shop = Self::start(None)?;
        shop.inside("echo kept >/unnamed/file");
        for line in
            ["volume backup-key other.key", "secret rm backup-recipients", "volume backup-key recovery.key"]
        {
            shop.run(line);
        }
        set_secret(&shop.node, "backup/s3", "key:wrong");
        save(&shop.folder, Some(backup));
        shop.run("deploy");
        let has_warning =
            || shop.run("cluster status").contains("the cluster backup to s3://backups/shop/ failed");
        wait_for("the warning", || has_warning().then_some(()));
        set_secret(&shop.node, "backup/s3", LOGIN);
        wait_for("its end", || (!has_warning()).then_some(()));
        shop.run("volume backup DATA");
        let restore = format!(
            "cluster restore s3://backups/shop --s3-endpoint {} --key-file recovery.key --data-dir new --yes",
            store.endpoint
        );
        Some((shop, store, restore))
    }
}

fn in_bucket(mut backup: Value, store: &Seaweed) -> Value {
    backup["to"] = json!("s3://backups/shop");
    backup["s3_endpoint"] = json!(store.endpoint);
    backup["keep"] = json!(1);
    backup
}

/// The keys of the objects of the only cluster. Its state comes last.
fn objects_of_cluster(store: &Seaweed) -> Vec<String> {
    store.keys_in(&store.keys_in("shop/cluster")[0])
}

#[test]
fn a_lost_cluster_loads_its_last_whole_dump_with_the_command_of_that_time_and_the_secrets_of_today() {
    let load = "cat /motto /run/secrets/password >/data/settings && cat >/data/customers";
    let change = |shop: &Shop, store: &Seaweed| {
        let mut backup = in_bucket(dumping("echo another format", "cat >/data/other"), store);
        backup["verify"] = json!(false);
        save(&shop.folder, Some(backup));
        fs::write(shop.folder.path().join("password"), ", swordfish").expect("written");
        shop.run("deploy");
        shop.run("volume backup DATA");
        let newest = shop.listed("backups")[2]["file"]["name"].take();
        let key = format!("shop/{}", newest.as_str().expect("a name"));
        store.write(&key, store.read(&key).split_last().expect("an archive").1);
    };
    let Some((shop, said)) = lose_and_restore(dumping("cat /data/customers", load), change) else { return };
    assert!(said.contains("is corrupt") && said.contains("trying older backup 3"), "{said}");
    assert_eq!(shop.text("settings"), "never lose a row, swordfish");
    assert_eq!(shop.inside("cat /motto /run/secrets/password"), "never lose a row, swordfish");
}

#[test]
fn a_lost_cluster_gets_the_unnamed_volumes_of_its_backups_back() {
    let Some((shop, _)) = lose_and_restore(json!({ "schedule": "0 0 29 2 *" }), |_, _| {}) else { return };
    assert_eq!(shop.inside("cat /unnamed/file"), "kept\n");
}

/// Restores a cluster from a copy of its bucket. Nothing may start on an empty volume meanwhile.
/// Also returns what the restore of the volumes has said.
fn lose_and_restore(backup: Value, last_change: fn(&Shop, &Seaweed)) -> Option<(Shop, String)> {
    let (mut shop, store, restore) = Shop::with_bucket(backup)?;
    let file = objects_of_cluster(&store).remove(0);
    let first_upload = store.read(&file);
    fs::write(shop.file("customers"), "Grace Hopper").expect("written");
    shop.run("volume backup DATA");
    last_change(&shop, &store);
    shop.node.kill();
    assert!(file.contains("/file-") && store.read(&file) == first_upload, "it is not sent again");
    for key in store
        .keys_in("shop")
        .into_iter()
        .filter(|key| key.ends_with(".age"))
        .chain(objects_of_cluster(&store))
    {
        let content = store.read(&key);
        assert!(
            content.starts_with(b"age-")
                && ["Hopper", "sesame", "motto"]
                    .iter()
                    .all(|word| !String::from_utf8_lossy(&content).contains(word))
        );
        store.write(&key.replacen("shop", "copy", 1), &content);
        store.write(&key, b"lost");
    }
    let container = shop.folder.containers("db").remove(0);
    assert_eq!(
        engine(
            "DELETE",
            &format!("/containers/{}?force=true", container["Id"].as_str().expect("an id")),
            b""
        )
        .0,
        204
    );
    for name in
        container["Mounts"].as_array().expect("a list").iter().filter_map(|mount| mount["Name"].as_str())
    {
        assert_eq!(engine("DELETE", &format!("/volumes/{name}"), b"").0, 204);
    }
    let image = format!("/images/{}", container["Image"].as_str().expect("an id"));
    assert_eq!(engine("DELETE", &format!("{image}?force=true"), b"").0, 200);

    assert!(shop.run(&restore.replace("/shop", "/copy")).contains("volume restore --lost"));
    let data = shop.folder.path().join("new");
    shop.node = Node::of(&data, command(&data, &["--name", "two"]).env("MESITA_RUN_ID", own_run_id()));
    wait_for("the plan", || {
        shop.try_run("volume restore --lost --dry-run").ok().filter(|said| said.contains("two"))
    });
    assert_eq!(shop.folder.containers("db").len(), 0);
    let shown = wait_for("the advice", || Some(shop.run("ps")).filter(|said| said.contains("mesita volume")));
    assert!(shown.contains("volume restore --lost") && !shown.contains("volume rm"), "{shown}");
    let said = shop.run("volume restore --lost");
    assert!(!shop.run("cluster status").contains("diverged"));
    assert_eq!(
        engine("POST", &format!("{image}/tag?repo={}", shop.folder.name), b"").0,
        201,
        "the clean-up needs this name"
    );
    assert_eq!(shop.text("customers"), "Grace Hopper");
    assert!(shop.run("volume restore --lost").contains("nothing to restore"));
    Some((shop, said))
}

#[test]
fn a_cluster_is_restored_only_from_whole_objects_with_its_key() {
    let Some((shop, store, restore)) = Shop::with_bucket(json!({ "schedule": "0 0 29 2 *" })) else { return };
    let objects = objects_of_cluster(&store);
    let [file, .., state] = &objects[..] else { panic!("{objects:?}") };
    assert_eq!(objects.iter().filter(|key| key.contains("/state-")).count(), 1, "the first one has expired");
    shop.refuses(&restore.replace("recovery.key", "other.key"), "the key cannot decrypt");
    shop.refuses(&restore.replace(" --key-file recovery.key", ""), "--key-file");
    shop.refuses(&restore.replace("/shop", "/shoq"), "no cluster backups found in");
    shop.refuses(&restore.replace("--data-dir new", "--data-dir node"), "is not empty");
    for key in [state, file] {
        let good = store.read(key);
        let mut changed = good.clone();
        changed[good.len() - 20] ^= 1;
        for bytes in [&changed, &good[..good.len() - 1]] {
            store.write(key, bytes);
            shop.refuses(&restore, "is corrupt");
        }
        store.write(key, &good);
    }
    // It has the right key, but another content.
    store.write(file, &store.read(state));
    shop.refuses(&restore, "--no-images");
    store.write("shop/cluster/staging/state-000009-1.tar.zst.age", b"another");
    shop.refuses(&restore, "s3://backups/shop/cluster/staging (last backup: 1970");
    let mut left = fs::read_dir(shop.folder.path()).expect("listed").flatten().map(|entry| entry.file_name());
    assert!(!left.any(|name| name == "new" || name.to_string_lossy().contains("restoring")));
    // As for a disk of its own.
    fs::create_dir_all(shop.folder.path().join("disk/lost+found")).expect("made");
    std::os::unix::fs::symlink("disk", shop.folder.path().join("new")).expect("linked");
    shop.run(&restore.replace("/shop", &format!("/{state} --no-images")));
    assert!(shop.folder.path().join("disk/registry").is_dir());

    shop.run("secret rm backup-recipients");
    shop.run("volume backup-key next.key");
    let own = format!("/{}", state.rsplit_once('/').expect("a folder").0);
    let restore =
        restore.replace("/shop", &own).replace("recovery.key --data-dir new", "next.key --data-dir next");
    wait_for("a state for the new key", || shop.try_run(&restore).ok());
}

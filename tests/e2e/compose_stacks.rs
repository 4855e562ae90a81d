//! Tests the Compose project in `testdata/compose-stacks/shop` the way a user runs it: from its directory, in the
//! background.

use std::collections::BTreeSet;
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::engine::{ContainerCleanup, Image, containers_of, engine, networks_of};
use crate::ports::free_port;
use crate::support::{file, output_of, own_run_id, processes_of, program, request, wait_for};

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A copy of the project under a name of its own. Dropping it ends the project and removes its volume.
struct Shop {
    folder: TempDir,
    /// Name of the project, with which the names of its volumes begin.
    name: String,
    /// Address of the proxy.
    address: String,
    variables: Vec<(&'static str, String)>,
}

impl Shop {
    fn copy(image: &Image) -> Self {
        let folder = tempfile::tempdir().expect("a directory");
        let copied = Command::new("cp")
            .arg("-R")
            .arg(file("testdata/compose-stacks/shop"))
            .arg(folder.path())
            .status()
            .expect("cp runs");
        assert!(copied.success(), "the project is copied");
        let (port, free) = (free_port().to_string(), "127.0.0.1:0".to_owned());
        let variables = vec![
            ("COMPOSE_PROJECT_NAME", image.name.clone()),
            ("SHOP_IMAGE", image.name.clone()),
            ("SHOP_PORT", port.clone()),
            ("XDG_STATE_HOME", folder.path().join("state").display().to_string()),
            ("MESITA_RUN_ID", own_run_id()),
            ("MESITA_MASTER_ADDR", free.clone()),
            ("MESITA_AGENT_ADDR", free.clone()),
            ("MESITA_MARATHON_ADDR", free),
        ];
        Self { folder, name: image.name.clone(), address: format!("127.0.0.1:{port}"), variables }
    }

    fn run(&self, arguments: &[&str]) -> Output {
        let mut command = program();
        let folder = self.folder.path().join("shop");
        output_of(
            command.args(arguments).current_dir(folder).envs(self.variables.clone()).stdin(Stdio::null()),
        )
    }

    /// Like [`Shop::run`], for a command that must succeed. Returns its output.
    fn says(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
        text(&output.stdout)
    }

    /// The volumes of the project in the engine.
    fn volumes(&self) -> Vec<String> {
        let (status, answer) = engine("GET", "/volumes", b"");
        assert_eq!(status, 200, "{answer}");
        let volumes = answer["Volumes"].as_array().into_iter().flatten();
        let names = volumes.filter_map(|volume| volume["Name"].as_str());
        names.filter(|name| name.starts_with(&self.name)).map(str::to_owned).collect()
    }
}

impl Drop for Shop {
    fn drop(&mut self) {
        self.run(&["down", "--volumes", "--timeout", "1s"]);
    }
}

/// Asks the proxy until three instances have answered. Returns what all their pages say.
fn page_of_all_instances(shop: &Shop) -> String {
    let mut instances = BTreeSet::new();
    wait_for("an answer of each instance", || {
        let (status, page) = request(&shop.address, "GET", "/", &[], b"");
        let page = text(&page);
        let (instance, rest) = page.split_once('\n').filter(|_| status == 200)?;
        instances.insert(instance.to_owned());
        (instances.len() == 3).then(|| rest.to_owned())
    })
}

#[test]
fn a_shop_behind_a_proxy_runs_and_leaves_only_its_named_volume() {
    let Some(image) = Image::make() else { return };
    let _sweep = ContainerCleanup;
    let shop = Shop::copy(&image);
    shop.says(&["up", "-d"]);

    let list: Value = serde_json::from_str(&shop.says(&["ps", "--json"])).expect("JSON");
    let services = list["services"].as_array().expect("services").iter();
    let word = |service: &Value, key: &str| service[key].as_str().unwrap_or_default().to_owned();
    let services: Vec<String> = services
        .map(|service| {
            format!("{} {} {}", word(service, "name"), word(service, "status"), service["running"])
        })
        .collect();
    let expected = ["api running 3", "migrate completed 0", "proxy running 1", "stock running 1"];
    assert_eq!(services, expected, "the profile of `report` is not active");

    let page = page_of_all_instances(&shop);
    let expected =
        "title: The corner shop\ncurrency: EUR\ngoods: apples, pears\nregion: north\nmigrations: 1\n";
    assert_eq!(page, expected);

    let secret = |name: &str| shop.says(&["exec", "api", "cat", &format!("/run/secrets/{name}")]);
    assert_eq!(secret("api-key"), "from-a-file\n");
    assert_eq!(secret("db-password"), "from-the-environment");
    // The engine asks the name server of this machine for names that it does not know. That one may never answer.
    let fetched = |url: &str| shop.run(&["exec", "proxy", "timeout", "10", "wget", "-q", "-O", "-", url]);
    assert!(text(&fetched("http://api.internal:8000/").stdout).starts_with("instance: "));
    assert!(!fetched("http://warehouse:8000/").status.success(), "the proxy is in another network");

    assert_eq!(shop.says(&["down"]), "stopped api\nstopped migrate\nstopped proxy\nstopped stock\n");
    let run_id = own_run_id();
    wait_for("every process to end", || processes_of(&run_id).is_empty().then_some(()));
    assert_eq!((containers_of(&run_id), networks_of(&run_id)), (Vec::new(), Vec::new()));
    let volume = format!("{}_data", shop.name);
    assert_eq!(shop.volumes(), [volume.as_str()]);
    assert_eq!(shop.says(&["down", "--volumes"]), format!("removed volume {volume}\n"));
    assert_eq!(shop.volumes(), Vec::<String>::new());
}

//! How long networks are kept, and how they are named.

use futures_util::FutureExt as _;

use super::*;

fn key(framework: &str, settings: &NetworkSettings) -> Key {
    Key::new(&FrameworkId::new(framework), "shop_default", settings).expect("a key")
}

#[test]
fn a_network_is_kept_as_long_as_a_container_uses_it() {
    let (usage, key) = (Usage::new(), key("f", &NetworkSettings::default()));
    let first = usage.begin(key.clone());
    usage.set_name(&key, Some("shop_default".to_owned()));
    let second = usage.begin(key.clone());
    drop(first);
    assert!(usage.unused(Duration::ZERO).is_empty(), "the second container uses it");
    drop(second);
    assert_eq!(usage.unused(Duration::ZERO).len(), 1);
    assert!(usage.unused(Duration::from_secs(60)).is_empty(), "it stays for a while");
    usage.set_name(&key, None);
    assert!(usage.networks().is_empty());
}

#[test]
fn a_network_that_was_not_created_is_forgotten() {
    let usage = Usage::new();
    drop(usage.begin(key("f", &NetworkSettings::default())));
    assert!(usage.networks().is_empty());
}

#[test]
fn a_join_waits_for_one_with_other_settings_but_not_for_other_networks() {
    let (usage, plain) = (Usage::new(), NetworkSettings::default());
    let internal = NetworkSettings { internal: true, ..NetworkSettings::default() };
    let first = usage.lock(&key("a", &plain)).now_or_never().expect("a free lock");
    assert!(usage.lock(&key("a", &internal)).now_or_never().is_none());
    assert!(usage.lock(&key("b", &plain)).now_or_never().is_some());
    drop(first);
    assert!(usage.lock(&key("a", &internal)).now_or_never().is_some());
}

#[test]
fn a_join_waits_for_the_replacement_of_a_cancelled_launch() {
    let (usage, key) = (Usage::new(), key("f", &NetworkSettings::default()));
    let replacing = usage.begin_replacement(&key).now_or_never().expect("a free lock");
    assert!(usage.lock(&key).now_or_never().is_none());
    drop(replacing);
    assert!(usage.lock(&key).now_or_never().is_some());
}

#[test]
fn frameworks_and_settings_have_networks_of_their_own() {
    let plain = NetworkSettings::default();
    let internal = NetworkSettings { internal: true, ..NetworkSettings::default() };
    let names = [key("a", &plain), key("b", &plain), key("a", &internal)].map(|key| key.other_name());
    assert!(names.iter().all(|name| name.starts_with("shop_default-") && name.len() == 21), "{names:?}");
    assert!(names[0] != names[1] && names[0] != names[2] && names[1] != names[2]);
    // Agents of different versions must find the same network.
    assert_eq!(digest("{}"), "4b07b5901a25");
}

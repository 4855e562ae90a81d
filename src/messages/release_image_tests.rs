use super::*;

const NAME: &str = "r.example/app:main";

fn report(architecture: &str, content: &str, created_ns: i64) -> ImageReport {
    ImageReport {
        architecture: architecture.to_owned(),
        content: content.to_owned(),
        created_ns,
        ..ImageReport::default()
    }
}

fn image(contents: &[(&str, &str)], digest: Option<&str>) -> ReleaseImage {
    let reports: Vec<_> = contents.iter().map(|(name, content)| report(name, content, 0)).collect();
    ReleaseImage { digest: digest.map(str::to_owned), ..ReleaseImage::of_reports(NAME, None, &reports) }
}

fn sent(contents: &[(&str, &str)], digits: &str) -> ReleaseImage {
    image(contents, None).pinned_as(format!("r.example/app:mesita-{}", digits.repeat(16)))
}

fn app(image: &str) -> App {
    serde_json::from_value(json!({ "id": "/a", "container": { "docker": { "image": image } } })).unwrap()
}

#[test]
fn the_newest_report_of_each_architecture_is_recorded() {
    let reports = [report("arm64", "c", 1), report("amd64", "b", 9), report("amd64", "a", 2)];
    let image = ReleaseImage::of_reports(NAME, None, &reports);
    assert_eq!(image.id.as_deref(), Some("b"));
    assert_eq!(reports.map(|report| image.matches(&report)), [true, true, false]);
}

#[test]
fn content_is_compared_on_the_architectures_that_both_images_have() {
    let both = image(&[("amd64", "a"), ("arm64", "b")], None);
    for (other, is_same) in [
        (&[("amd64", "a")][..], true),
        (&[("amd64", "a"), ("s390x", "c")], true),
        (&[("amd64", "a"), ("arm64", "x")], false),
        (&[("amd64", "x"), ("arm64", "b")], false),
        (&[("s390x", "a")], false),
        (&[], false),
    ] {
        assert_eq!(both.has_same_content(&image(other, None)), is_same, "{other:?}");
    }
}

#[test]
fn a_new_digest_with_the_same_content_keeps_the_id() {
    let deployed =
        ReleaseImage { id: Some("adopted".to_owned()), ..image(&[("amd64", "a")], Some("sha256:1")) };
    let rebuilt = image(&[("amd64", "a")], Some("sha256:2")).succeeding(Some(&deployed));
    assert_eq!((rebuilt.id.as_deref(), rebuilt.digest.as_deref()), (Some("adopted"), Some("sha256:2")));
    let changed = image(&[("amd64", "b")], Some("sha256:3")).succeeding(Some(&deployed));
    assert_eq!(changed.id.as_deref(), Some("b"));
}

#[test]
fn the_same_content_from_another_source_changes_neither_name_nor_id() {
    let pulled = image(&[("amd64", "a")], Some("sha256:1"));
    let deployed = sent(&[("amd64", "a")], "1");
    let with_copy = ReleaseImage { pinned: deployed.pinned.clone(), ..pulled.clone() };
    assert_eq!(deployed.clone().succeeding(Some(&pulled)), with_copy);
    assert_eq!(sent(&[("amd64", "a")], "2").succeeding(Some(&deployed)), deployed);
    let after_pull = pulled.succeeding(Some(&deployed));
    assert_eq!(after_pull, ReleaseImage { digest: Some("sha256:1".to_owned()), ..deployed.clone() });
    let wider = sent(&[("amd64", "a"), ("arm64", "b")], "2");
    assert_eq!(wider.clone().succeeding(Some(&deployed)), wider, "the masters lack arm64");
}

#[test]
fn a_record_applies_only_to_the_image_that_it_describes() {
    for record in [image(&[("amd64", "a")], Some("sha256:1")), sent(&[("amd64", "a")], "1")] {
        let mut recorded = app(NAME);
        record.record_in(&mut recorded);
        assert_eq!(ReleaseImage::of_app(&recorded), Some(record));
        let edited = App { labels: recorded.labels, ..app("r.example/app:other") };
        assert_eq!(ReleaseImage::of_app(&edited), None);
    }
}

#[test]
fn a_record_cannot_change_the_path_of_an_engine_request() {
    for bad in [
        json!({ "name": "../containers/x" }),
        json!({ "name": "a:1", "digest": "x/../../y" }),
        json!({ "name": "a:1", "pinned": "a?force=1" }),
        json!({ "name": "a:1", "id": "../x" }),
    ] {
        assert!(ReleaseImage::parse(&bad.to_string()).is_err(), "{bad}");
    }
}

#[test]
fn digests_are_abbreviated_within_a_sentence() {
    let text = format!("a@sha256:{} to sha256:ab, é sha256:é", "0123456789abcdef".repeat(4));
    assert_eq!(with_short_digests(&text), "a@sha256:0123456789ab to sha256:ab, é sha256:é");
}

//! Reads the top-level `x-mesita.preview`.

use std::collections::BTreeSet;

use mesita_api::config::duration;
use mesita_api::ingress::labels;

use super::references::References;
use super::route_rules;
use crate::reader::cursor::{Cursor, Fields};
use crate::reader::model::{Inherited, PreviewSettings, Project};
use crate::reader::node::normal;
use crate::reader::problem::{Definition, ProblemKind};

/// Other keys in the top-level `x-mesita` are ignored, because files may keep YAML anchors there.
pub(super) fn read(
    top: &mut Fields<'_>,
    project: &Project,
    references: &References<'_>,
) -> Option<PreviewSettings> {
    let extension = top.get("x-mesita").filter(Cursor::is_mapping)?;
    let (_, cursor) = extension.entries().into_iter().find(|(key, _)| *key == "preview")?;
    cursor.fields(|fields| {
        let domain = |text: &str| labels::host(text).ok().filter(|domain| !domain.starts_with('*'));
        let settings = PreviewSettings {
            domain: fields
                .non_empty("domain")
                .and_then(|one| one.parsed("a domain such as preview.example.com", domain)),
            ttl: fields.read("ttl", |one| {
                one.parsed("a duration such as 12h or 3d", |text| duration::parse(text).ok())
            }),
            protection: route_rules::read_protection(fields, references),
            local_users: None,
            is_public: fields.flag("public"),
            seed: fields.or_empty("seed", |list| seeded_volumes(list, project, references)),
            inherited: fields
                .mapping("inherit", |fields| inherited(fields, project, references))
                .unwrap_or_default(),
        };
        route_rules::report(fields, &settings.protection);
        if settings.is_public && settings.protection.restricts_access() {
            fields.cursor.problem(ProblemKind::conflict("public", "a rule that restricts access"));
        }
        settings
    })
}

/// `true` selects the volumes that have a backup.
fn seeded_volumes(list: &Cursor<'_>, project: &Project, references: &References<'_>) -> BTreeSet<String> {
    match list.node.scalar().map(|scalar| scalar.text.as_str()) {
        Some("false") => BTreeSet::new(),
        Some("true") => {
            let backed_up = project.volumes.iter().filter(|(_, volume)| !volume.backups.is_empty());
            let keys: BTreeSet<String> = backed_up.map(|(key, _)| key.clone()).collect();
            if keys.is_empty() {
                list.invalid("a list of volumes, because these files declare no backups");
            }
            keys
        }
        _ => names(list, Definition::Volume, references),
    }
}

fn inherited(fields: &mut Fields<'_>, project: &Project, references: &References<'_>) -> Inherited {
    let job = |item: &Cursor<'_>| {
        let is_job =
            |name: &&str| project.any_service(name).is_some_and(|service| service.schedule.is_some());
        item.parsed("the name of a service with a schedule", |name| {
            Some(name).filter(is_job).map(str::to_owned)
        })
    };
    Inherited {
        secrets: fields.or_empty("secrets", |list| names(list, Definition::Secret, references)),
        folders: fields.texts("folders").iter().map(|path| normal(&project.folder.join(path))).collect(),
        jobs: fields.or_empty("jobs", |list| list.one_or_more().iter().filter_map(job).collect()),
        backups: fields.or_empty("backups", |list| names(list, Definition::Volume, references)),
    }
}

fn names(list: &Cursor<'_>, kind: Definition, references: &References<'_>) -> BTreeSet<String> {
    let name = |item: &Cursor<'_>| item.text().filter(|name| references.check_defined(item, kind, name));
    list.one_or_more().iter().filter_map(name).collect()
}

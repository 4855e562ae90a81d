//! The report as one HTML file without scripts.

use std::collections::BTreeMap;

use mesita_client::escape::plain;

use super::results::{Exploration, TrialResult, Validity};
use super::timeline::TimelineEntry;

/// Everything before the content.
const HEAD: &str = include_str!("head.html");
/// The distance between the rows of the graph, in pixels.
const ROW_HEIGHT: usize = 56;
/// The room for links between two columns, in pixels.
const COLUMN_GAP: usize = 120;

/// The colour of a trial, a link or a service, from the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Grade {
    Untested,
    Passed,
    Accepted,
    Failed,
}

/// Text for HTML and XML, also within quotes. XML allows no control characters.
pub(super) fn escaped(text: &str) -> String {
    let text = Vec::from_iter(text.lines().map(plain)).join("\n").replace(['\u{fffe}', '\u{ffff}'], "?");
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn grade(result: &TrialResult) -> Grade {
    let of_findings =
        result.findings.iter().map(|one| if one.is_accepted { Grade::Accepted } else { Grade::Failed });
    of_findings.max().unwrap_or(if result.validity == Validity::Valid {
        Grade::Passed
    } else {
        Grade::Untested
    })
}

fn row(class: &str, cells: [&str; 3]) -> String {
    format!("<tr class={class}><td>{}\n", cells.map(escaped).join("<td>"))
}

pub(super) fn page(exploration: &Exploration) -> String {
    let [project, summary] = [&exploration.project, &exploration.summary()].map(|text| escaped(text));
    let mut page = format!(
        "{HEAD}<title>How {project} fails</title><h1>How {project} fails</h1><p>{summary}.</p>{}",
        graph(exploration)
    );
    for ((result, finding), number) in exploration.findings().zip(1..) {
        let (trial, test) =
            (&result.trial, format!("import subprocess\n\n{}", result.pytest(finding, number)));
        let [place, effect, text, id, line, test] =
            [&trial.place(), &trial.effect_name(), &finding.text, &finding.id, &result.shell_line(), &test]
                .map(|text| escaped(text));
        let entry = |TimelineEntry { ms, kind, source, text }: &TimelineEntry| {
            row(kind, [&format!("{ms:+} ms"), source, text])
        };
        let timeline = String::from_iter(result.timeline.iter().map(entry));
        let class = if finding.is_accepted { Grade::Accepted } else { Grade::Failed };
        page += &format!(
            "<details class={class:?}><summary><b>{place}</b> <i>{effect}</i> {text}</summary>\
             <p>This happened twice with the fault, and not without it.</p><table class=timeline>{timeline}</table>\
             <h3>Reproduce it</h3><pre>{line}</pre><pre>{test}</pre>\
             <h3>Accept it</h3><p>Add this line to the file of <code>--accepted</code>:</p><pre>{id}</pre></details>\n"
        );
    }
    page += "<h2>All trials</h2><table><tr><th>Fault<th>Packets hit<th>Result\n";
    for result in &exploration.trials {
        let packets = result.packets.map(|count| count.to_string()).unwrap_or_default();
        page += &row(&format!("{:?}", grade(result)), [&result.trial.name(), &packets, &result.summary()]);
    }
    page.extend(exploration.not_tried.iter().map(|name| row("Untested", [name, "", "not tried"])));
    page + "</table>\n"
}

/// The services in columns, with clients left of their servers. In a cycle, one link leads back.
fn graph(Exploration { services, links, trials, .. }: &Exploration) -> String {
    let box_width = services.iter().map(String::len).max().unwrap_or(0) * 9 + 32;
    let (mut left, mut corners, mut x) = (Vec::from_iter(services), BTreeMap::new(), 2);
    while !left.is_empty() {
        let is_next = |name: &&String| {
            !links
                .iter()
                .any(|[client, server]| server == *name && client != server && left.contains(&client))
        };
        let column = Vec::from_iter(left.iter().copied().filter(is_next));
        let column = if column.is_empty() { vec![left[0]] } else { column };
        // Every other column is lower, so that a link that skips a column passes between its boxes.
        let top = 2 + x / (box_width + COLUMN_GAP) % 2 * ROW_HEIGHT / 2;
        corners.extend(column.iter().zip(0..).map(|(name, row)| (*name, (x, top + row * ROW_HEIGHT))));
        left.retain(|name| !column.contains(name));
        x += box_width + COLUMN_GAP;
    }
    let worst = |place: &[String]| {
        trials.iter().filter(|one| one.trial.services == place).map(grade).max().unwrap_or(Grade::Untested)
    };
    let (width, height) =
        (x.saturating_sub(COLUMN_GAP) + 2, corners.values().map(|(_, y)| y + 36).max().unwrap_or(0));
    let mut svg = format!(
        "<figure><svg role=img aria-label='Services and links' width={width} viewBox='0 0 {width} {height}'>"
    );
    for link in links {
        let [Some((x1, y1)), Some((x2, y2))] = link.each_ref().map(|name| corners.get(name)) else {
            continue;
        };
        let (class, x1, y1, y2, bend) =
            (worst(link), x1 + box_width, y1 + 16, y2 + 16, x2.saturating_sub(COLUMN_GAP / 2));
        svg += &format!(
            "<path class={class:?} d='M{x1} {y1}C{bend} {y1} {bend} {y2} {x2} {y2}m-9 -5l8 5l-8 5'/>"
        );
    }
    for (name, (x, y)) in corners {
        let (class, name, middle) = (worst(std::slice::from_ref(name)), escaped(name), box_width / 2);
        svg += &format!(
            "<g class={class:?} transform='translate({x} {y})'><rect width={box_width} height=32 rx=6 /><text x={middle} y=21>{name}</text></g>"
        );
    }
    svg + "</svg><figcaption>A link shows its faults, and a box its crash: <span class=Failed>new finding</span> \
           <span class=Accepted>accepted</span> <span class=Passed>no finding</span> <span class=Untested>no result</span></figcaption></figure>\n"
}

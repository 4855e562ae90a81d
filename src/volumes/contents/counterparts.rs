//! Matches the volumes that are being restored with the volumes in a backup.

use mesita_api::transfers::own_volume;
use mesita_api::volume_orders::TransferError;

use crate::Result;

/// Returns, for each of the volumes `wanted`, the position of the volume in `present` that fills it.
pub(crate) fn counterparts(wanted: &[String], present: &[String]) -> Result<Vec<usize>> {
    let mut positions = Vec::new();
    for (index, name) in wanted.iter().enumerate() {
        let source = match counterpart(name, wanted.len(), present) {
            // The first volume is the one that the user has named. Any other may be new, and unrelated to the backup.
            Err(error) if index == 0 => renamed_source(wanted, present).ok_or(error)?,
            source => source?,
        };
        match present.iter().position(|other| other == source) {
            Some(position) if !positions.contains(&position) => positions.push(position),
            // Only the first of two volumes with the same source would get its files.
            _ => return Err(no_counterpart(name, wanted.len(), present)),
        }
    }
    Ok(positions)
}

/// Chooses which of the volumes `present` in a backup fills the volume `name`: its own, the only one, or the same one of
/// another replica or another project. `wanted` is the number of volumes that are restored together.
fn counterpart<'a>(name: &str, wanted: usize, present: &'a [String]) -> Result<&'a str> {
    if let Some(own) = own_volume(name, present) {
        return Ok(own);
    }
    if let ([only], 1) = (present, wanted) {
        return Ok(only);
    }
    let of_replicas: Vec<&String> =
        present.iter().filter(|other| differs_in_one_number(name, other)).collect();
    if let [only] = of_replicas[..] {
        return Ok(only);
    }
    of_other_project(name, present).map(String::as_str).ok_or_else(|| no_counterpart(name, wanted, present))
}

/// The only volume of a backup that none of the volumes `wanted` has the name of, if only one of those is new.
fn renamed_source<'a>(wanted: &[String], present: &'a [String]) -> Option<&'a str> {
    let unused: Vec<&String> = present.iter().filter(|name| !wanted.contains(name)).collect();
    match unused[..] {
        [only] if wanted.len() == present.len() => Some(only),
        _ => None,
    }
}

fn no_counterpart(name: &str, wanted: usize, present: &[String]) -> TransferError {
    let remedy = if wanted > 1 {
        "; use `--only` to restore a single volume"
    } else {
        "; to download one of those, restore it by its name with `--path / --target DIRECTORY`"
    };
    let present = present.join(", ");
    TransferError::lasting(format!(
        "the backup has no data for the volume {name}, only for {present}{remedy}"
    ))
}

/// The volume that has the most words at its end in common with this one, as `shop_data` has with `store_data`.
fn of_other_project<'a>(name: &str, present: &'a [String]) -> Option<&'a String> {
    let common_words =
        |other: &str| name.rsplit('_').zip(other.rsplit('_')).take_while(|(a, b)| a == b).count();
    let most = present.iter().map(|other| common_words(other)).max().filter(|most| *most > 0)?;
    let best: Vec<&String> = present.iter().filter(|other| common_words(other) == most).collect();
    if let [only] = best[..] { Some(only) } else { None }
}

/// Whether two names are like `shop_data-1` and `shop_data-2`.
fn differs_in_one_number(one: &str, other: &str) -> bool {
    fn parts(name: &str) -> Vec<&[u8]> {
        name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()).collect()
    }
    let one = parts(one);
    let other = parts(other);
    let different: Vec<_> = one.iter().zip(&other).filter(|(a, b)| a != b).collect();
    one.len() == other.len()
        && matches!(different[..], [(a, b)] if a[0].is_ascii_digit() && b[0].is_ascii_digit())
}

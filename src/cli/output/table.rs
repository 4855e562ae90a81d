//! Formats tables. Their columns are the same on a terminal and in a pipe.

use super::escape;

/// Maximum width of a table that was made to fit, in characters.
const MAX_WIDTH: usize = 80;
/// Width to which a column can shrink, in characters.
const MIN_COLUMN_WIDTH: usize = 10;
/// Number of spaces between two columns.
const GAP: usize = 2;

/// The widths of the columns of a table, in characters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Columns {
    /// Minimum width of a column with its gap.
    pub(crate) min_width: usize,
    /// Minimum number of spaces after a cell.
    pub(crate) gap: usize,
}

impl Columns {
    /// Aligns the cells of lines, which tabs separate.
    pub(crate) fn align(self, lines: &[String]) -> Vec<String> {
        let rows: Vec<_> = lines.iter().map(|line| line.split('\t').map(str::to_owned).collect()).collect();
        self.lines(&rows)
    }

    /// Joins the cells of each row. The last one gets no spaces after it.
    fn lines(self, rows: &[Vec<String>]) -> Vec<String> {
        let widths = widths(rows);
        let padded = |(cell, width): (&String, &usize)| {
            cell.clone() + &" ".repeat((width + self.gap).max(self.min_width) - visible(cell))
        };
        let line = |row: &Vec<String>| {
            let Some((last, cells)) = row.split_last() else { return String::new() };
            cells.iter().zip(&widths).map(padded).collect::<String>() + last
        };
        rows.iter().map(line).collect()
    }
}

/// A table with headings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Table {
    /// The headings come first.
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table with these headings.
    pub(crate) fn new(headings: &[&'static str]) -> Self {
        Self { rows: vec![headings.iter().copied().map(str::to_owned).collect()] }
    }

    /// Adds a row with one cell for each heading.
    pub(crate) fn row(&mut self, cells: Vec<String>) {
        debug_assert_eq!(cells.len(), self.rows[0].len(), "a cell for each heading");
        self.rows.push(cells.iter().map(|cell| escape::cell(cell)).collect());
    }

    /// Shortens the longest cells, so that the table fits into a terminal of 80 columns.
    pub(crate) fn fitted(self) -> Self {
        self.fitted_to(MAX_WIDTH)
    }

    /// Shortens the longest cells, so that the table has at most this many columns.
    pub(crate) fn fitted_to(mut self, max_width: usize) -> Self {
        let mut widths = widths(&self.rows);
        let mut total = widths.iter().sum::<usize>() + GAP * widths.len().saturating_sub(1);
        while total > max_width
            && let Some(widest) = widths.iter_mut().max().filter(|width| **width > MIN_COLUMN_WIDTH)
        {
            *widest -= 1;
            total -= 1;
        }
        for row in &mut self.rows[1..] {
            for (cell, width) in row.iter_mut().zip(&widths) {
                if visible(cell) > *width {
                    *cell = shortened(cell, *width);
                }
            }
        }
        self
    }

    /// Formats the table.
    pub(crate) fn lines(&self) -> Vec<String> {
        let lines = Columns { min_width: 0, gap: GAP }.lines(&self.rows);
        lines.iter().map(|line| line.trim_end().to_owned()).collect()
    }
}

/// The cell for a value that may be missing.
pub(crate) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// The width of each column: that of its widest cell.
fn widths(rows: &[Vec<String>]) -> Vec<usize> {
    let width = |column: usize| rows.iter().filter_map(|row| Some(visible(row.get(column)?))).max();
    (0..).map_while(width).collect()
}

/// The width of a cell in characters. Colour marks have no width.
fn visible(cell: &str) -> usize {
    cell.chars().filter(|letter| escape::colour_of(*letter).is_none()).count()
}

/// Replaces the middle of a text by `…` if it has more than `width` characters.
pub(crate) fn short(text: &str, width: usize) -> String {
    if visible(text) > width { shortened(text, width) } else { text.to_owned() }
}

/// Replaces the middle of a cell by `…`. The cell loses its colour.
fn shortened(cell: &str, width: usize) -> String {
    let letters: Vec<char> = cell.chars().filter(|letter| escape::colour_of(*letter).is_none()).collect();
    let kept = width.saturating_sub(1);
    let begin = kept.div_ceil(2);
    let end = letters.len().saturating_sub(kept - begin);
    letters[..begin.min(end)].iter().chain(&['…']).chain(&letters[end..]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_longest_cells_are_shortened() {
        let mut table = Table::new(&["NAME", "FOLDER"]);
        table.row(vec!["notes".into(), "/home/me/".to_owned() + &"deep/".repeat(20) + "notes"]);
        let lines = table.fitted().lines();
        assert_eq!(lines[1].chars().count(), 80);
        assert!(lines[1].starts_with("notes  /home/me/deep") && lines[1].ends_with("/notes"), "{}", lines[1]);
    }

    #[test]
    fn columns_line_up_even_with_colour() {
        let mut table = Table::new(&["ID", "STATE"]);
        table.row(vec![escape::coloured(32, "a"), "u\np".into()]);
        table.row(vec!["long-name".into(), "down".into()]);
        let lines: Vec<String> = table.lines().iter().map(|line| escape::shown(line)).collect();
        assert_eq!(lines, ["ID         STATE", "\x1b[32ma\x1b[0m          u\\np", "long-name  down"]);
    }
}

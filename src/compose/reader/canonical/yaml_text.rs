//! Writes YAML in the style of Compose, because people compare its output line by line: lists are indented, and a text is
//! quoted only if it must be.

use serde_json::Value;

/// Writes a mapping as a YAML document. `step` is the indentation of each level.
#[must_use]
pub fn yaml_text(value: &Value, step: usize) -> String {
    let mut writer = Writer { text: String::new(), step };
    writer.value(value, 0);
    writer.text
}

struct Writer {
    text: String,
    step: usize,
}

impl Writer {
    /// Writes a value and its last newline. The current line has begun; further lines begin at `column`.
    fn value(&mut self, value: &Value, column: usize) {
        match value {
            Value::Object(map) if !map.is_empty() => {
                for (index, (key, value)) in map.iter().enumerate() {
                    self.indent(if index == 0 { 0 } else { column });
                    self.text += &(inline(key) + ":");
                    let is_block = value.as_object().is_some_and(|map| !map.is_empty())
                        || value.as_array().is_some_and(|list| !list.is_empty());
                    self.text.push(if is_block { '\n' } else { ' ' });
                    self.indent(if is_block { column + self.step } else { 0 });
                    self.value(value, column + self.step);
                }
            }
            Value::Array(list) if !list.is_empty() => {
                for (index, item) in list.iter().enumerate() {
                    self.indent(if index == 0 { 0 } else { column });
                    self.text += "- ";
                    self.value(item, column + 2);
                }
            }
            Value::String(text) if can_be_literal(text) => self.literal(text, column),
            Value::String(text) => self.text += &(inline(text) + "\n"),
            _ => self.text += &format!("{value}\n"),
        }
    }

    fn literal(&mut self, text: &str, column: usize) {
        let indentation = if text.starts_with([' ', '\n']) { self.step.to_string() } else { String::new() };
        let ending = match text.strip_suffix('\n') {
            None => "-",
            Some(rest) if rest.is_empty() || rest.ends_with('\n') => "+",
            Some(_) => "",
        };
        self.text += &format!("|{indentation}{ending}\n");
        for line in text.lines() {
            self.indent(if line.is_empty() { 0 } else { column });
            self.text += &format!("{line}\n");
        }
    }

    fn indent(&mut self, columns: usize) {
        self.text.extend(std::iter::repeat_n(' ', columns));
    }
}

fn needs_escape(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}' | '\u{2029}' | '\u{feff}')
}

/// Whether a text has several lines, and a block (`|`) keeps all of its characters visible.
fn can_be_literal(text: &str) -> bool {
    let has_hidden_space = text.ends_with(' ') || text.contains(" \n") || text.starts_with('\t');
    text.contains('\n')
        && !has_hidden_space
        && !text.contains(|letter| !matches!(letter, '\n' | '\t') && needs_escape(letter))
}

/// A text on one line.
fn inline(text: &str) -> String {
    if text.contains(needs_escape) || resembles_other_type(text) {
        let escape = |letter: char| match letter {
            '"' | '\\' => format!("\\{letter}"),
            '\n' => "\\n".to_owned(),
            '\r' => "\\r".to_owned(),
            '\t' => "\\t".to_owned(),
            _ if needs_escape(letter) => format!("\\u{:04X}", u32::from(letter)),
            _ => letter.to_string(),
        };
        return format!("\"{}\"", text.chars().map(escape).collect::<String>());
    }
    let has_syntax = text.starts_with(|first| " #,[]{}&*!|>'\"%@`".contains(first))
        || ["- ", "? ", "---", "..."].iter().any(|start| text.starts_with(start))
        || ["-", "?"].contains(&text)
        || text.ends_with([' ', ':'])
        || text.contains(": ")
        || text.contains(" #");
    if has_syntax { format!("'{}'", text.replace('\'', "''")) } else { text.to_owned() }
}

/// Whether a reader of YAML 1.1 or 1.2 would take the unquoted text for null, a boolean, a number or a date.
fn resembles_other_type(text: &str) -> bool {
    const WORDS: [&str; 16] = [
        "", "~", "null", "true", "false", "y", "n", "yes", "no", "on", "off", ".inf", "+.inf", "-.inf",
        ".nan", "<<",
    ];
    if WORDS.contains(&text.to_ascii_lowercase().as_str()) {
        return true;
    }
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if !unsigned.starts_with(|first: char| first.is_ascii_digit() || first == '.') {
        return false;
    }
    let digits = unsigned.replace('_', "");
    let has_radix = |(prefix, radix): (&str, u32)| {
        digits.strip_prefix(prefix).is_some_and(|rest| u64::from_str_radix(rest, radix).is_ok())
    };
    let is_below =
        |part: &str, limit: u64| part.len() <= 2 && part.parse::<u64>().is_ok_and(|number| number < limit);
    let is_base_60 = digits.split_once(':').is_some_and(|(first, rest)| {
        first.parse::<u64>().is_ok()
            && rest.split('.').next().unwrap_or(rest).split(':').all(|part| is_below(part, 60))
    });
    let date: Vec<&str> = text.split(['T', 't', ' ']).next().unwrap_or(text).split('-').collect();
    let is_date =
        matches!(date[..], [year, month, day] if year.len() == 4 && is_below(month, 13) && is_below(day, 32));
    digits.parse().is_ok_and(f64::is_finite)
        || [("0x", 16), ("0o", 8), ("0b", 2)].into_iter().any(has_radix)
        || is_base_60
        || is_date
}

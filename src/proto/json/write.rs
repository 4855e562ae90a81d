//! Writes JSON text.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

use super::Json;
use crate::pieces::Pieces;

/// Room for the usual text of [`shared_elements`], so that it is not copied while it grows.
const ELEMENTS_CAPACITY_BYTES: usize = 32 << 10;

/// Builds a JSON text.
#[derive(Debug, Default)]
pub struct Writer {
    out: String,
    /// Texts that belong into `out` without being copied, and the places where they belong, in order.
    shared: Vec<(usize, Arc<str>)>,
    /// Whether the next member or element needs a comma before it.
    comma: bool,
}

/// The owner of a text that is a piece of another one.
struct SharedText(Arc<str>);

impl AsRef<[u8]> for SharedText {
    fn as_ref(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

/// Writes the elements of a list, separated by commas, as a text for [`Writer::shared`].
pub fn shared_elements<T>(items: impl IntoIterator<Item = T>, each: impl FnMut(&mut Writer, T)) -> Arc<str> {
    let mut writer = Writer { out: String::with_capacity(ELEMENTS_CAPACITY_BYTES), ..Writer::default() };
    writer.elements(items, each);
    writer.finish().into()
}

#[inline]
fn needs_escape(byte: u8) -> bool {
    byte < b' ' || byte == b'"' || byte == b'\\'
}

/// A number as its count of thousandths, if that is exact, as for all amounts of resources.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the comparison finds any loss")]
fn thousandths(value: f64) -> Option<u32> {
    let count = (value * 1_000.0 + 0.5) as u32;
    let is_exact = (f64::from(count) / 1_000.0).to_bits() == value.to_bits();
    is_exact.then_some(count)
}

impl Writer {
    /// Returns the finished text.
    #[must_use]
    pub fn finish(self) -> String {
        if self.shared.is_empty() {
            return self.out;
        }
        let (mut whole, mut from) = (String::new(), 0);
        for (at, text) in &self.shared {
            whole.push_str(&self.out[from..*at]);
            whole.push_str(text);
            from = *at;
        }
        whole.push_str(&self.out[from..]);
        whole
    }

    /// Returns the finished text, without copying what [`Writer::shared`] added.
    #[must_use]
    pub fn finish_in_pieces(self) -> Pieces {
        let own = Bytes::from(self.out);
        let (mut pieces, mut from) = (Pieces::default(), 0);
        for (at, text) in self.shared {
            pieces.push(own.slice(from..at));
            pieces.push(Bytes::from_owner(SharedText(text)));
            from = at;
        }
        pieces.push(own.slice(from..));
        pieces.join_short()
    }

    #[inline]
    fn separate(&mut self) {
        if self.comma {
            self.out.push(',');
        }
        self.comma = false;
    }

    /// Writes the key of a member. The caller writes the value next.
    #[inline]
    pub fn key(&mut self, name: &str) {
        self.separate();
        self.string(name);
        self.out.push(':');
        self.comma = false;
    }

    /// Writes the key of a member that has the name of a field in the schema: such a name needs no escapes.
    pub fn field(&mut self, name: &str) {
        self.separate();
        self.out.push('"');
        self.out.push_str(name);
        self.out.push_str("\":");
        self.comma = false;
    }

    /// Appends a JSON text unchanged.
    #[inline]
    pub fn raw(&mut self, text: &str) {
        self.out.push_str(text);
        self.comma = true;
    }

    /// Appends a JSON text that other documents contain, too. [`Writer::finish_in_pieces`] does not copy it.
    pub fn shared(&mut self, text: &Arc<str>) {
        self.shared.push((self.out.len(), Arc::clone(text)));
        self.comma = true;
    }

    /// Writes a string, with escapes.
    #[inline]
    pub fn string(&mut self, text: &str) {
        self.out.push('"');
        // Most strings need no escapes. Without an early exit, the compiler checks many bytes at once.
        if text.bytes().fold(false, |found, byte| found | needs_escape(byte)) {
            self.push_escaped(text);
        } else {
            self.out.push_str(text);
        }
        self.out.push('"');
        self.comma = true;
    }

    #[cold]
    fn push_escaped(&mut self, mut rest: &str) {
        while let Some(at) = rest.bytes().position(needs_escape) {
            self.out.push_str(&rest[..at]);
            self.escape(char::from(rest.as_bytes()[at]));
            rest = &rest[at + 1..];
        }
        self.out.push_str(rest);
    }

    /// Writes a character that must not appear in a string as it is.
    fn escape(&mut self, letter: char) {
        match letter {
            '"' => self.out.push_str("\\\""),
            '\\' => self.out.push_str("\\\\"),
            '\n' => self.out.push_str("\\n"),
            '\r' => self.out.push_str("\\r"),
            '\t' => self.out.push_str("\\t"),
            other => {
                // Writing to a string cannot fail.
                let _ = write!(self.out, "\\u{:04x}", u32::from(other));
            }
        }
    }

    /// Writes bytes as base64.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.out.push('"');
        STANDARD.encode_string(bytes, &mut self.out);
        self.out.push('"');
        self.comma = true;
    }

    /// Writes a boolean.
    pub fn bool(&mut self, value: bool) {
        self.raw(if value { "true" } else { "false" });
    }

    /// Writes a number, always with a fraction. NaN and infinity are written as strings.
    pub fn double(&mut self, value: f64) {
        if let Some(count) = thousandths(value) {
            self.push_thousandths(count);
            self.comma = true;
        } else if value.is_finite() {
            // Writing to a string cannot fail.
            let _ = write!(self.out, "{value:?}");
            self.comma = true;
        } else if value.is_nan() {
            self.raw("\"NaN\"");
        } else if value > 0.0 {
            self.raw("\"Infinity\"");
        } else {
            self.raw("\"-Infinity\"");
        }
    }

    /// Gives the same text as the formatting of a float, in a fraction of the time.
    fn push_thousandths(&mut self, count: u32) {
        let digit = |number: u32| char::from(b'0' + (number % 10) as u8);
        let whole = count / 1_000;
        for power in (0..=whole.checked_ilog10().unwrap_or(0)).rev() {
            self.out.push(digit(whole / 10_u32.pow(power)));
        }
        self.out.push('.');
        for unit in [100, 10, 1] {
            self.out.push(digit(count / unit));
            if count.is_multiple_of(unit) {
                break;
            }
        }
    }

    /// Writes a whole number.
    pub fn integer(&mut self, value: impl std::fmt::Display) {
        // Writing to a string cannot fail.
        let _ = write!(self.out, "{value}");
        self.comma = true;
    }

    /// Writes an object. `fill` writes its members.
    pub fn object(&mut self, fill: impl FnOnce(&mut Self)) {
        self.out.push('{');
        self.comma = false;
        fill(self);
        self.out.push('}');
        self.comma = true;
    }

    /// Writes a message as an object.
    pub fn message<M: Json>(&mut self, message: &M) {
        self.object(|w| message.write(w));
    }

    /// Writes a list. `each` writes an element, or several that are separated by commas.
    pub fn array<T>(&mut self, items: impl IntoIterator<Item = T>, each: impl FnMut(&mut Self, T)) {
        self.out.push('[');
        self.comma = false;
        self.elements(items, each);
        self.out.push(']');
        self.comma = true;
    }

    /// Writes the elements of a list, separated by commas, without the brackets around them.
    pub fn elements<T>(&mut self, items: impl IntoIterator<Item = T>, mut each: impl FnMut(&mut Self, T)) {
        for item in items {
            self.separate();
            each(self, item);
        }
    }

    /// Writes a member with the name of an enum value. A value without a known name is left out.
    pub fn enumeration(&mut self, key: &str, name: Option<&str>) {
        if let Some(name) = name {
            self.field(key);
            self.string(name);
        }
    }

    /// Writes a member with a list. An empty list is written only if `always` is set.
    pub fn list<T>(&mut self, key: &str, items: &[T], always: bool, each: impl FnMut(&mut Self, &T)) {
        if !items.is_empty() || always {
            self.field(key);
            self.array(items, each);
        }
    }

    /// Writes a member with a list of enum names.
    pub fn enums(&mut self, key: &str, items: &[i32], name: impl Fn(i32) -> Option<&'static str>) {
        let names: Vec<&str> = items.iter().filter_map(|item| name(*item)).collect();
        self.list(key, &names, false, |w, text| w.string(text));
    }

    /// Writes a member with a map. An empty map is left out.
    pub fn map<T>(&mut self, key: &str, items: &BTreeMap<String, T>, mut each: impl FnMut(&mut Self, &T)) {
        if items.is_empty() {
            return;
        }
        self.field(key);
        self.object(|w| {
            for (name, item) in items {
                w.key(name);
                each(w, item);
            }
        });
    }
}

//! Checks that everything that services refer to by name is defined.

use std::collections::BTreeMap;

use mesita_base::nearest::similar;

use crate::reader::cursor::Cursor;
use crate::reader::model::BuildSecret;
use crate::reader::problem::{Definition, ProblemKind};

/// What a name stands for.
#[derive(Clone, Debug)]
pub(super) enum Target {
    /// It can be used.
    Usable,
    /// It is defined, but a service that uses it cannot run.
    Unusable(ProblemKind),
}

/// The names of a project that services can refer to.
#[derive(Debug, Default)]
pub(super) struct Definitions {
    names: BTreeMap<Definition, BTreeMap<String, Target>>,
    /// The secrets that builds can use.
    pub(super) build_secrets: BTreeMap<String, BuildSecret>,
}

impl Definitions {
    pub(super) fn add(&mut self, kind: Definition, name: &str, target: Target) {
        self.names.entry(kind).or_default().insert(name.to_owned(), target);
    }

    pub(super) fn get(&self, kind: Definition, name: &str) -> Option<&Target> {
        self.names.get(&kind)?.get(name)
    }

    fn all(&self, kind: Definition) -> impl Iterator<Item = &str> {
        self.names.get(&kind).into_iter().flat_map(|names| names.keys().map(String::as_str))
    }
}

/// The references of one service.
#[derive(Clone, Copy)]
pub(super) struct References<'a> {
    pub(super) definitions: &'a Definitions,
    /// False for disabled services: what they refer to may be missing.
    pub(super) are_checked: bool,
}

impl References<'_> {
    /// Reports a name that does not exist, even if only a disabled service or a preview uses it. True if it exists.
    pub(super) fn check_defined(&self, cursor: &Cursor<'_>, kind: Definition, name: &str) -> bool {
        self.definitions.get(kind, name).is_some()
            || Self { are_checked: true, ..*self }.check(cursor, kind, name)
    }

    /// Reports a name that does not exist or cannot be used. True if it can.
    pub(super) fn check(&self, cursor: &Cursor<'_>, kind: Definition, name: &str) -> bool {
        if !self.are_checked {
            return true;
        }
        match self.definitions.get(kind, name) {
            Some(Target::Usable) => return true,
            Some(Target::Unusable(problem)) => cursor.problem(problem.clone()),
            None => {
                let nearest = similar(name, self.definitions.all(kind)).map(str::to_owned);
                cursor.problem(ProblemKind::Undefined { kind, name: name.to_owned(), nearest });
            }
        }
        false
    }
}

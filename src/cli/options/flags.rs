//! Command-line flags that set configuration keys. They are generated from the key table, so that flags and
//! configuration files always match.

use std::marker::PhantomData;

use clap::builder::{PossibleValuesParser, TypedValueParser as _, ValueParser};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use mesita_node::settings::{Commands, KEYS, Key, Kind, Layers, NodeCommand, Raw, Value};

/// The keys for which a command has flags.
pub(crate) trait KeySet {
    /// Whether the command has a flag for this key.
    fn has(key: &Key) -> bool {
        key.commands != Commands::All && key.is_for(Self::COMMAND)
    }
    /// The command whose default values `--help` shows.
    const COMMAND: NodeCommand;
    /// Whether the flags are available at every subcommand.
    const IS_GLOBAL: bool = false;
}

/// Keys with a flag at every command.
#[derive(Debug)]
pub(crate) struct GlobalKeys;

impl KeySet for GlobalKeys {
    const COMMAND: NodeCommand = NodeCommand::Node;
    const IS_GLOBAL: bool = true;

    fn has(key: &Key) -> bool {
        key.commands == Commands::All
    }
}

/// Keys with a flag at `mesita node`.
#[derive(Debug)]
pub(crate) struct NodeKeys;

impl KeySet for NodeKeys {
    const COMMAND: NodeCommand = NodeCommand::Node;
}

/// Keys with a flag at `mesita dev`.
#[derive(Debug)]
pub(crate) struct DevKeys;

impl KeySet for DevKeys {
    const COMMAND: NodeCommand = NodeCommand::Dev;
}

/// Keys with a flag at `mesita config show`, which accepts the flags of all other commands.
#[derive(Debug)]
pub(crate) struct ConfigShowKeys;

impl KeySet for ConfigShowKeys {
    const COMMAND: NodeCommand = NodeCommand::Node;

    fn has(key: &Key) -> bool {
        key.commands != Commands::All
    }
}

/// The flags that the user typed.
#[derive(Debug)]
pub(crate) struct Flags<S> {
    given: Vec<(&'static Key, &'static str, Value)>,
    set: PhantomData<S>,
}

impl<S> Flags<S> {
    /// Adds the values of the flags to the other configuration layers.
    pub(crate) fn add_to(&self, layers: &mut Layers) {
        for (key, flag, value) in &self.given {
            layers.add_flag(key, value.clone(), flag);
        }
    }

    /// The first flag that the user typed, without its dashes.
    pub(crate) fn first(&self) -> Option<&'static str> {
        self.given.first().map(|(_, flag, _)| *flag)
    }

    /// Whether the user set this key with a flag.
    pub(crate) fn has(&self, key: &Key) -> bool {
        self.given.iter().any(|(given, ..)| given.name == key.name)
    }
}

/// The keys of a set that have a flag, with the flag's name.
fn flags<S: KeySet>() -> impl Iterator<Item = (&'static Key, &'static str)> {
    KEYS.iter().filter(|key| S::has(key)).filter_map(|key| Some((*key, key.flag?)))
}

fn argument<S: KeySet>(key: &'static Key, flag: &'static str) -> Arg {
    let default = match key.default_text(S::COMMAND) {
        "" => String::new(),
        text => format!(" [default: {text}]"),
    };
    let read = |text: &str| key.read(&Raw::Typed(text));
    let parser = match key.kind {
        Kind::Choice(words) => {
            let value = |text: String| key.read(&Raw::Typed(&text));
            ValueParser::new(PossibleValuesParser::new(words).try_map(value))
        }
        _ => ValueParser::new(read),
    };
    let argument = Arg::new(flag)
        .long(flag)
        .value_name(key.kind.placeholder())
        .value_parser(parser)
        .global(S::IS_GLOBAL)
        .action(ArgAction::Set)
        .help(format!("{}{default} [env: {}]", key.meaning, key.variable));
    match (key.kind, flag) {
        (Kind::Switch, _) => argument.num_args(0..=1).require_equals(true).default_missing_value("true"),
        (_, "output") => argument.short('o'),
        _ => argument,
    }
}

impl<S: KeySet> Args for Flags<S> {
    fn augment_args(command: Command) -> Command {
        command.args(flags::<S>().map(|(key, flag)| argument::<S>(key, flag)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<S: KeySet> FromArgMatches for Flags<S> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = flags::<S>()
            .filter(|(_, flag)| matches.value_source(flag) == Some(ValueSource::CommandLine))
            .filter_map(|(key, flag)| Some((key, flag, matches.get_one::<Value>(flag)?.clone())));
        Ok(Self { given: given.collect(), set: PhantomData })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

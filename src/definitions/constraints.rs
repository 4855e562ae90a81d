//! Placement constraints: `[field, OPERATOR]`, `[field, OPERATOR, value]`, and the constraints of a [`DeployPolicy`].

use std::num::NonZeroUsize;

use mesita_api::deploy_policy::{DeployPolicy, NodeConstraint, NodeProperty, node_attributes};
use mesita_api::marathon::App;
use mesita_api::resources::Scalar;
use mesita_api::service::Instance;

use super::patterns::Pattern;

/// A placement constraint.
#[derive(Clone, Debug)]
pub struct Constraint {
    /// What it compares.
    pub field: Field,
    /// How it compares.
    pub operator: Operator,
    /// The constraint as the user wrote it, separated by spaces.
    text: String,
}

/// The property of an agent that a constraint compares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Field {
    /// The name of its host.
    Host,
    /// The region of its fault domain.
    Region,
    /// The zone of its fault domain.
    Zone,
    /// The attribute with this name.
    Attribute(String),
    /// Like [`Field::Attribute`], but agents without the attribute have an empty value.
    Label(String),
    /// The name of its node.
    NodeName,
    /// Its id.
    Agent,
}

/// The comparison of a constraint.
#[derive(Clone, Debug)]
pub enum Operator {
    /// At most one instance for each value.
    Unique,
    /// At most this many instances for each value.
    MaxPer(usize),
    /// One value for all instances, whichever it is (`CLUSTER` without a value).
    Cluster,
    /// As many instances for each value as for the others. With a number, exactly this many values are used.
    GroupBy(Option<NonZeroUsize>),
    /// The value itself, and as a number if it is one. `CLUSTER` with a value means the same.
    Is(String, Option<Scalar>),
    /// A value that matches.
    Like(Pattern),
    /// A value that does not match, or none.
    Unlike(Pattern),
    /// A value that is this one, whatever its case (`==`).
    Equals(String),
    /// A value that is not this one, whatever its case (`!=`).
    Differs(String),
    /// Any value, but those with the fewest instances are preferred.
    Spread,
    /// Any agent but this one, whose processor cannot run the image ([`Constraint::of_unfit_agent`]).
    UnfitForImage(String),
    /// Any agent but this one, which has no Docker engine ([`Constraint::of_agent_without_engine`]).
    WithoutEngine(String),
    /// No agent fulfils the constraint. Only a [`DeployPolicy`] or data of earlier versions can hold an invalid one.
    Invalid,
}

/// Reports each constraint that is not valid, and two constraints that exclude each other.
pub(super) fn check_constraints(app: &App, wrong: &mut dyn FnMut(&str, String)) {
    let mut valid = Vec::new();
    for (index, parts) in app.constraints.iter().enumerate() {
        match Constraint::check(parts) {
            Ok(constraint) => valid.push(constraint),
            Err(problem) => wrong(&format!("/constraints({index})"), problem),
        }
    }
    let instances = usize::try_from(app.instances).unwrap_or(usize::MAX);
    let mut pairs = valid.iter().flat_map(|one| valid.iter().map(move |other| (one, other)));
    if let Some((one, other)) = pairs.find(|(one, other)| one.excludes(other, instances)) {
        let error = format!(
            "{one} and {other} cannot both be satisfied with {instances} instances; change one of them"
        );
        wrong("/constraints", error);
    }
}

impl Constraint {
    /// Parses a constraint that was checked when its app was submitted.
    pub(super) fn new(parts: &[String]) -> Self {
        Self::parse(parts).unwrap_or_else(|_| Self {
            field: Field::Host,
            operator: Operator::Invalid,
            text: parts.join(" "),
        })
    }

    /// The constraints and preferences of a policy.
    pub(super) fn of_policy(policy: &DeployPolicy) -> Vec<Self> {
        let field = |property: NodeProperty| match property {
            NodeProperty::Name => Field::NodeName,
            NodeProperty::Attribute(name) => Field::Label(name),
        };
        let mut constraints = Vec::new();
        for text in &policy.constraints {
            let (field, operator) = match NodeConstraint::parse(text) {
                Some(one) if one.must_equal => (field(one.property), Operator::Equals(one.value)),
                Some(one) => (field(one.property), Operator::Differs(one.value)),
                None => (Field::Host, Operator::Invalid),
            };
            constraints.push(Self { field, operator, text: text.clone() });
        }
        let most = policy.instances_per_node().map(|most| {
            let text = if policy.global {
                "mode: global".to_owned()
            } else {
                format!("max_replicas_per_node: {most}")
            };
            Self { field: Field::Agent, operator: Operator::MaxPer(most), text }
        });
        let spread = policy.spread.iter().filter_map(|text| {
            let field = field(NodeProperty::parse(text)?);
            Some(Self { field, operator: Operator::Spread, text: format!("spread: {text}") })
        });
        constraints.into_iter().chain(most).chain(spread).collect()
    }

    /// Keeps an app from an agent that cannot run its image. `image` and `node` name their architectures.
    #[must_use]
    pub fn of_unfit_agent(agent_id: &str, image: &str, node: &str) -> Self {
        Self {
            field: Field::Agent,
            operator: Operator::UnfitForImage(agent_id.to_owned()),
            text: format!("on the platform (the image is built for {image}, but the node runs {node})"),
        }
    }

    /// Keeps containers off an agent that has no Docker engine.
    #[must_use]
    pub fn of_agent_without_engine(agent_id: &str) -> Self {
        Self {
            field: Field::Agent,
            operator: Operator::WithoutEngine(agent_id.to_owned()),
            text: "that it runs Docker".to_owned(),
        }
    }

    /// What a user can do if no agent fulfils the constraint.
    #[must_use]
    pub fn remedy(&self) -> &'static str {
        match self.operator {
            Operator::UnfitForImage(_) => "set `platform` to the node's platform and rebuild the image",
            Operator::WithoutEngine(_) => "install and start Docker there",
            _ => "change the constraint",
        }
    }

    /// Parses and checks a constraint. The error says why it is not valid.
    fn check(parts: &[String]) -> Result<Self, String> {
        let constraint = Self::parse(parts)?;
        if let Operator::Like(pattern) | Operator::Unlike(pattern) = &constraint.operator {
            pattern.check()?;
        }
        Ok(constraint)
    }

    fn parse(parts: &[String]) -> Result<Self, String> {
        let (field, operator, value) = match parts {
            [field, operator] => (field, operator.to_ascii_uppercase(), None),
            // An empty value means none, as in Marathon.
            [field, operator, value] => {
                (field, operator.to_ascii_uppercase(), Some(value).filter(|value| !value.is_empty()))
            }
            _ => return Err("must be [field, operator] or [field, operator, value]".to_owned()),
        };
        let operator = match (operator.as_str(), value) {
            ("UNIQUE", None) => Operator::Unique,
            ("UNIQUE", Some(_)) => return Err("UNIQUE does not take a value".to_owned()),
            ("CLUSTER", None) => Operator::Cluster,
            ("CLUSTER" | "IS", Some(value)) => Operator::Is(value.clone(), number(value)),
            ("GROUP_BY", None) => Operator::GroupBy(None),
            ("GROUP_BY", Some(value)) => Operator::GroupBy(Some(count(value)?)),
            ("LIKE", Some(value)) => Operator::Like(Pattern::new(value)),
            ("UNLIKE", Some(value)) => Operator::Unlike(Pattern::new(value)),
            ("MAX_PER", Some(value)) => Operator::MaxPer(count(value)?.get()),
            ("IS" | "LIKE" | "UNLIKE" | "MAX_PER", None) => {
                return Err(format!("{operator} requires a value"));
            }
            _ => {
                return Err(format!(
                    "{operator:?} is not one of UNIQUE, CLUSTER, GROUP_BY, MAX_PER, LIKE, UNLIKE, IS"
                ));
            }
        };
        Ok(Self { field: Field::new(field), operator, text: parts.join(" ") })
    }

    /// Whether no agents could ever run this many instances under both constraints. Agents may join after an app was
    /// submitted, so only contradictions between the constraints themselves count.
    fn excludes(&self, other: &Self, instances: usize) -> bool {
        if self.field != other.field || instances == 0 {
            return false;
        }
        let has_one_value = matches!(self.operator, Operator::Is(..) | Operator::Cluster);
        match (&self.operator, &other.operator) {
            (_, Operator::Unique) => has_one_value && instances > 1,
            (_, Operator::MaxPer(most)) => has_one_value && instances > *most,
            (Operator::Is(value, _), Operator::Is(wanted, number)) => !Operator::is(wanted, *number, value),
            // An agent may write a number in another form than the constraint.
            (Operator::Is(value, None), Operator::Like(pattern)) => !pattern.matches(value),
            (Operator::Is(value, None), Operator::Unlike(pattern)) => pattern.matches(value),
            _ => false,
        }
    }
}

impl PartialEq for Constraint {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl std::fmt::Display for Constraint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

impl Field {
    fn new(name: &str) -> Self {
        match name {
            "hostname" | "@hostname" => Self::Host,
            "@region" => Self::Region,
            "@zone" => Self::Zone,
            _ => Self::Attribute(name.to_owned()),
        }
    }

    /// The name under which the registry records the property with each instance. `None` for the host and the agent,
    /// which are members of their own.
    #[must_use]
    pub fn recorded_name(&self) -> Option<&str> {
        match self {
            Self::Host | Self::Agent => None,
            Self::NodeName => Some(node_attributes::NAME),
            Self::Region => Some("@region"),
            Self::Zone => Some("@zone"),
            Self::Attribute(name) | Self::Label(name) => Some(name),
        }
    }

    /// The property of the agent that runs an instance. `None` if the agent does not have it, or if the instance was
    /// launched when the app had no such constraint.
    #[must_use]
    pub fn value_at<'a>(&self, instance: &'a Instance) -> Option<&'a str> {
        let recorded = |name: &str| {
            let found = instance.attributes.iter().find(|attribute| attribute.name == name);
            found.map(|attribute| attribute.value.as_str())
        };
        let Some(name) = self.recorded_name() else {
            let host = || recorded(mesita_api::agent_names::HOST_NAME).unwrap_or(&instance.host);
            return Some(if *self == Self::Agent { &instance.agent_id } else { host() });
        };
        recorded(name)
    }
}

impl Operator {
    /// Whether a value is the one that the operator `IS` asks for. Numbers are compared as Mesos scalars: `2` is
    /// `2.0`.
    #[must_use]
    pub fn is(wanted: &str, wanted_number: Option<Scalar>, value: &str) -> bool {
        value == wanted || (wanted_number.is_some() && number(value) == wanted_number)
    }

    /// Whether a value is the one that `==` asks for. Agents have an attribute such as `1.0` as the number 1.
    #[must_use]
    pub fn equals(wanted: &str, value: &str) -> bool {
        wanted.to_lowercase() == value.to_lowercase() || Self::is(wanted, number(wanted), value)
    }

    /// Whether instances are spread evenly over the values.
    #[must_use]
    pub fn spreads(&self) -> bool {
        matches!(self, Self::GroupBy(_) | Self::Spread)
    }
}

fn number(text: &str) -> Option<Scalar> {
    Scalar::from_f64(text.parse().ok()?).ok()
}

fn count(text: &str) -> Result<NonZeroUsize, String> {
    text.parse().map_err(|_| format!("{text:?} is not a positive integer"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the paths of the errors in the constraints of an app with three instances.
    fn problems(constraints: &serde_json::Value) -> Vec<String> {
        let app = json!({ "id": "/a", "instances": 3, "constraints": constraints });
        let app: App = serde_json::from_value(app).expect("an app");
        let mut paths = Vec::new();
        check_constraints(&app, &mut |path, _| paths.push(path.to_owned()));
        paths
    }

    #[test]
    fn every_operator_of_marathon_is_read() {
        let valid = json!([
            ["hostname", "unique"],
            ["rack", "UNIQUE", ""],
            ["rack", "CLUSTER"],
            ["@zone", "CLUSTER", ""],
            ["@region", "CLUSTER", "eu"],
            ["@zone", "GROUP_BY"],
            ["rack", "GROUP_BY", "3"],
            ["rack", "MAX_PER", "3"],
            ["rack", "LIKE", "r.*"],
            ["rack", "UNLIKE", "x.*"],
            ["size", "IS", "2.0"],
        ]);
        for constraint in valid.as_array().expect("a list") {
            assert_eq!(problems(&json!([constraint])), [""; 0], "{constraint}");
        }
        for constraint in [
            json!(["hostname"]),
            json!(["hostname", "UNIQUE", "1"]),
            json!(["rack", "GROUP_BY", "many"]),
            json!(["rack", "GROUP_BY", "0"]),
            json!(["rack", "MAX_PER"]),
            json!(["rack", "MAX_PER", "0"]),
            json!(["rack", "LIKE", ""]),
            json!(["rack", "LIKE", "("]),
            json!(["rack", "IS"]),
            json!(["rack", "NEAR", "x"]),
        ] {
            assert_eq!(problems(&json!([constraint])), ["/constraints(0)"], "{constraint}");
        }
    }

    #[test]
    fn constraints_that_exclude_each_other_are_refused() {
        for (one, other, is_refused) in [
            (json!(["hostname", "IS", "a"]), json!(["@hostname", "UNIQUE"]), true),
            (json!(["rack", "CLUSTER"]), json!(["rack", "MAX_PER", "2"]), true),
            (json!(["rack", "CLUSTER"]), json!(["rack", "MAX_PER", "3"]), false),
            (json!(["rack", "CLUSTER"]), json!(["hostname", "UNIQUE"]), false),
            (json!(["rack", "IS", "r1"]), json!(["rack", "IS", "r2"]), true),
            (json!(["rack", "IS", "2"]), json!(["rack", "IS", "2.0"]), false),
            (json!(["rack", "IS", "r1"]), json!(["rack", "LIKE", "x.*"]), true),
            (json!(["rack", "IS", "r1"]), json!(["rack", "UNLIKE", "r.*"]), true),
            (json!(["rack", "IS", "2.0"]), json!(["rack", "LIKE", "2"]), false),
            (json!(["rack", "LIKE", "a"]), json!(["rack", "LIKE", "b"]), false),
        ] {
            let wanted = if is_refused { vec!["/constraints"] } else { Vec::new() };
            assert_eq!(problems(&json!([one, other])), wanted, "{one} and {other}");
            assert_eq!(problems(&json!([other, one])), wanted, "{other} and {one}");
        }
    }
}

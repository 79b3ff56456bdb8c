//! `tcp-request` rules: ACLs, limits per client, and `expect-proxy`.

use guideway_resources::resource::{ClientConnection, ConnectionRate, RateUnit};

use crate::haproxy::backend::stick_table;
use crate::haproxy::condition::{Client, Condition, Matcher, Term};
use crate::haproxy::config::{Proxy, Statement, is_one_of};
use crate::haproxy::units::{HOUR_MS, Time};
use crate::haproxy::{Context, redirect};
use crate::report::Problem;

/// Actions that affect neither admission nor routing. A condition on a variable that one sets is not translated either.
const HARMLESS: &str = "capture set-log-level set-mark set-nice set-tos set-var set-var-fmt unset-var";

#[derive(Default)]
pub(crate) struct Rules {
    /// These see the peer's address, also with the PROXY protocol.
    pub(crate) connection: Vec<Rule>,
    pub(crate) session: Vec<Rule>,
    pub(crate) content: Vec<Rule>,
    pub(crate) expect_proxy: Option<Rule>,
    /// The conditions of the redirects to HTTPS, in mode http.
    pub(crate) redirects: Vec<Condition>,
    pub(crate) limits: ClientConnection,
    /// The line of a limit.
    pub(crate) limit_line: Option<usize>,
    /// Whether the limits count by the peer's address.
    pub(crate) limits_peers: bool,
    pub(crate) drops_silently: bool,
}

pub(crate) struct Rule {
    pub(crate) line: usize,
    accepts: bool,
    pub(crate) condition: Condition,
}

/// The first rule whose condition holds decides; without one, the client is accepted.
pub(crate) fn admits(rules: &[Rule], client: &Client<'_>) -> bool {
    rules
        .iter()
        .find(|rule| rule.condition.holds(client))
        .is_none_or(|rule| rule.accepts)
}

impl Rules {
    pub(crate) fn parse(context: &Context<'_>, proxy: &Proxy<'_>) -> Result<Rules, Problem> {
        let mut statements = Vec::new();
        for stage in ["connection", "session", "content"] {
            let found = proxy.all(&format!("tcp-request {stage}"));
            statements.extend(found.into_iter().map(|statement| (stage, statement)));
        }
        let mut parser = Parser {
            context,
            proxy,
            statements: &statements,
            rules: Rules::default(),
        };
        let mut problems = Vec::from_iter((0..statements.len()).filter_map(|index| parser.add(index).err()));
        match redirect::conditions(context, proxy) {
            Ok(conditions) => parser.rules.redirects = conditions,
            Err(problem) => problems.push(problem),
        }
        context.first_of(problems)?;
        let trackers = statements
            .iter()
            .filter(|(_, rule)| rule.value().starts_with("track-sc"));
        for (_, rule) in trackers.filter(|_| parser.rules.limit_line.is_none()) {
            context.warn(
                rule.line,
                format!("`{}` is not translated: no limit uses it", rule.value()),
            );
        }
        Ok(parser.rules)
    }

    pub(crate) fn matchers(&self) -> impl Iterator<Item = &Matcher> {
        let all = self
            .connection
            .iter()
            .chain(&self.session)
            .chain(&self.content)
            .chain(&self.expect_proxy);
        (all.map(|rule| &rule.condition).chain(&self.redirects)).flat_map(Condition::matchers)
    }
}

struct Parser<'p, 'a, 'b> {
    context: &'p Context<'a>,
    proxy: &'p Proxy<'b>,
    /// The rules with their stages, in the order of evaluation.
    statements: &'p [(&'static str, Statement<'b>)],
    rules: Rules,
}

impl Parser<'_, '_, '_> {
    fn add(&mut self, index: usize) -> Result<(), Problem> {
        let (context, proxy, statements) = (self.context, self.proxy, self.statements);
        let (stage, statement) = (statements[index].0, &statements[index].1);
        let line = statement.line;
        let action = statement.value().split('(').next().unwrap_or_default();
        let what = format!("`tcp-request {stage} {action}`");
        // An `accept` only shields a client from the later rules of its stage.
        let shields = statements[index..].iter().any(|(other, rule)| {
            let action = rule.value().split('(').next().unwrap_or_default();
            *other == stage && action != "accept" && !is_one_of(action, HARMLESS)
        });
        match statement.args[..] {
            ["accept", ..] if !shields => {
                // Reads the ACLs, so that they are not reported.
                for name in &statement.args {
                    proxy.all(&format!("acl {}", name.trim_start_matches('!')));
                }
            }
            ["accept" | "reject" | "silent-drop", ref words @ ..] => {
                let mut condition = Condition::parse(context, proxy, line, words).map_err(of_access)?;
                if condition.has_partial_label() {
                    return Err(Problem::access(line, "an SNI suffix without a leading dot"));
                }
                let accepts = action == "accept";
                if !accepts && !condition.is_negated {
                    for (is_rate, above) in condition.alternatives.iter().filter_map(|terms| counter(terms)) {
                        self.limit(index, is_rate, above)?;
                    }
                    condition.alternatives.retain(|terms| counter(terms).is_none());
                }
                let condition = condition.stateless(line).map_err(of_access)?;
                self.rules.drops_silently |= action == "silent-drop";
                let rules = match stage {
                    "connection" => &mut self.rules.connection,
                    "session" => &mut self.rules.session,
                    _ => &mut self.rules.content,
                };
                rules.push(Rule {
                    line,
                    accepts,
                    condition,
                });
            }
            ["expect-proxy", "layer4", ref words @ ..]
                if stage == "connection" && self.rules.expect_proxy.is_none() =>
            {
                let condition = Condition::parse(context, proxy, line, words)?.stateless(line)?;
                self.rules.expect_proxy = Some(Rule {
                    line,
                    accepts: true,
                    condition,
                });
            }
            _ if action.starts_with("track-sc") => {}
            _ if is_one_of(action, HARMLESS) => context.warn(line, format!("{what} is not translated")),
            _ => return Err(Problem::access(line, &what)),
        }
        Ok(())
    }

    /// Translates a `reject` on a counter, if the section's only `track-sc` rule tracks every client by its address.
    fn limit(&mut self, index: usize, is_rate: bool, above: u32) -> Result<(), Problem> {
        let statements = self.statements;
        let line = statements[index].1.line;
        let unsupported = || Problem::access(line, "this use of a stick-table counter");
        let mut trackers = (0..statements.len()).filter(|other| statements[*other].1.value().starts_with("track-sc"));
        let (Some(tracker), None) = (trackers.next(), trackers.next()) else {
            return Err(unsupported());
        };
        let table = match statements[tracker].1.args[..] {
            [_, "src"] => self.proxy.section.name.as_str(),
            [_, "src", "table", table] => table,
            _ => return Err(unsupported()),
        };
        let table = stick_table(self.context, table).ok_or_else(unsupported)?;
        // Before the client is tracked, the counter lacks its new connection.
        let most = above.saturating_add(u32::from(index < tracker));
        let limits = &mut self.rules.limits;
        let is_second = if is_rate {
            let rate = rate(&table, most).ok_or_else(unsupported)?;
            limits.rate_limit.client.replace(rate).is_some()
        } else {
            limits.connection_limit.per_client.replace(most).is_some()
        };
        if is_second {
            return Err(unsupported());
        }
        self.rules.limit_line = Some(line);
        self.rules.limits_peers |= statements[tracker].0 == "connection";
        let stage = statements[index].0;
        if statements[..index]
            .iter()
            .any(|(other, rule)| *other == stage && rule.value() == "accept")
        {
            return Err(Problem::new(
                line,
                "a limit from which an earlier `accept` exempts clients cannot be translated",
            ));
        }
        Ok(())
    }
}

fn of_access(problem: Problem) -> Problem {
    Problem::new(
        problem.line,
        format!("{}, and dropping it could weaken access control", problem.message),
    )
}

/// The counter, if that is all that a conjunction tests.
fn counter(terms: &[Term]) -> Option<(bool, u32)> {
    let [
        Term {
            is_negated: false,
            matchers,
        },
    ] = terms
    else {
        return None;
    };
    match matchers[..] {
        [Matcher::Counter { is_rate, above }] => Some((is_rate, above)),
        _ => None,
    }
}

/// A token bucket for so many connections in the period of the table's `conn_rate`.
fn rate(table: &Statement<'_>, burst: u32) -> Option<ConnectionRate> {
    let connections = u64::from(burst);
    let mut stored = table.args.iter().flat_map(|arg| arg.split(','));
    let period = stored.find_map(|item| item.strip_prefix("conn_rate(")?.strip_suffix(')'))?;
    let period_ms = Time::parse(table.line, period).ok()?.ms.max(1);
    let mut units = [(RateUnit::Second, 1000_u64), (RateUnit::Minute, 60_000)].into_iter();
    let exact = units.find(|(_, unit_ms)| (connections * unit_ms).is_multiple_of(period_ms));
    let (unit, unit_ms) = exact.unwrap_or((RateUnit::Hour, HOUR_MS));
    Some(ConnectionRate {
        connections: u32::try_from(connections * unit_ms / period_ms).ok()?,
        unit,
        burst: Some(burst),
    })
}

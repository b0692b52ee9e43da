//! Completes the commands that messages advise, so that an operator can paste them on a host with several clusters, and on the wrong
//! host. A message quotes a command as `` `pgfo resume` ``, and the code that prints it adds `--cluster` and `--on`.

use std::borrow::Cow;
use std::sync::{PoisonError, RwLock};

const OPENING: &str = "`pgfo ";

/// The cluster that this process concerns, once a host is known to have several.
static CLUSTER: RwLock<Option<String>> = RwLock::new(None);

/// Makes all advice of this process name this cluster from now on.
pub fn name_cluster(cluster: &str) {
    *CLUSTER.write().unwrap_or_else(PoisonError::into_inner) = Some(cluster.to_owned());
}

fn cluster() -> Option<String> {
    CLUSTER.read().unwrap_or_else(PoisonError::into_inner).clone()
}

/// Returns the arguments that select the cluster. There are none unless it has to be named.
pub fn cluster_arguments() -> Vec<String> {
    cluster().into_iter().flat_map(|cluster| ["--cluster".to_owned(), cluster]).collect()
}

/// Returns the text with the cluster of this process in each command, if it has to be named.
pub fn completed(text: &str) -> Cow<'_, str> {
    cluster().map_or(Cow::Borrowed(text), |cluster| for_cluster(text, &cluster).into())
}

/// Returns the text with `--cluster` in each command that concerns one cluster.
pub fn for_cluster(text: &str, cluster: &str) -> String {
    with_option(text, &format!("--cluster {cluster}"), lacks_cluster)
}

/// Returns the text with `--on` in each command that acts on the host where it runs. `members` are separated by commas.
pub fn for_hosts(text: &str, members: &str) -> String {
    with_option(text, &format!("--on {members}"), |words| is_local(words) && !words.contains(&"--on"))
}

fn lacks_cluster(words: &[&str]) -> bool {
    match words {
        _ if words.iter().any(|word| ["--cluster", "--config", "--all-clusters"].contains(word)) => false,
        ["init", options @ ..] => options.contains(&"--undo"),
        // Without options, these name a process or a group of commands.
        ["daemon" | "guard" | "http" | "vip" | "hook" | "incident"] | ["incident", "export", ..] => false,
        ["join" | "import" | "cert" | "supervise" | "help" | "generate", ..]
        | ["simulate" | "sweep" | "demo" | "bench", ..] => false,
        _ => true,
    }
}

/// Returns whether a command acts on the member of the host where it runs. It has the option `--on`.
pub fn is_local(words: &[&str]) -> bool {
    match words {
        ["reload" | "postgres" | "events", ..] | ["member", "withdraw", ..] | ["guard", _, ..] => true,
        ["rejoin" | "restart", rest @ ..] => {
            rest.first().is_none_or(|word| word.starts_with('-')) && !rest.contains(&"--all")
        }
        _ => false,
    }
}

fn with_option(text: &str, option: &str, needs_it: impl Fn(&[&str]) -> bool) -> String {
    let mut parts = text.split(OPENING);
    let mut result = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let quoted = part.split_once('`').map_or("", |(quoted, _)| quoted);
        let end = [" > ", " | "].iter().filter_map(|operator| quoted.find(operator)).min();
        let (command, rest) = part.split_at(end.unwrap_or(quoted.len()));
        let words: Vec<&str> = command.split_whitespace().collect();
        result.extend([OPENING, command]);
        if !words.is_empty() && needs_it(&words) {
            result.extend([" ", option]);
        }
        result.push_str(rest);
    }
    result
}

/// Prints a line on standard error, with its commands completed.
#[macro_export]
macro_rules! eprint_line {
    ($($format:tt)*) => {
        anstream::eprintln!("{}", $crate::advice::completed(&format!($($format)*)))
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_names_the_cluster_once() {
        let text = "run `pgfo resume`, `pgfo invite a > a.invite` or `pgfo init --undo`, not `pgfo join a.invite` or `pgfo init`; \
                    `pgfo guard` needs `pgfo status --all-clusters`, and `pgfo unclosed";
        let expected = "run `pgfo resume --cluster shop`, `pgfo invite a --cluster shop > a.invite` or `pgfo init --undo --cluster shop`, not \
                        `pgfo join a.invite` or `pgfo init`; `pgfo guard` needs `pgfo status --all-clusters`, and `pgfo unclosed";
        assert_eq!(for_cluster(text, "shop"), expected);
        assert_eq!(for_cluster(expected, "main"), expected);
    }

    #[test]
    fn only_a_command_that_acts_locally_names_its_host() {
        let text = "`pgfo rejoin --rebuild`, `pgfo rejoin node3`, `pgfo restart --all`, `pgfo reload --on node3`, `pgfo resume`";
        assert_eq!(for_hosts(text, "node1,node2"), text.replace("--rebuild", "--rebuild --on node1,node2"));
    }
}

//! Begins and ends faults on the hosts of the nodes.
//!
//! A shell on the host begins a fault, waits and ends it: when its time is over, when its connection to this program
//! ends, when it is stopped, or when somebody deletes its file. That file contains the commands that end the fault.
//! [`Hosts::abort`] runs them, so it works from any machine, even if the shell was killed.

use super::cluster::Member;
use super::plan::Fault;
use anyhow::{Context, anyhow, bail, ensure};
use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// Time limit for a host to answer.
const ANSWER_TIME: Duration = Duration::from_secs(30);
/// Functions that the scripts of plans can use.
const FAULTS: &str = include_str!("../../../../chaos/gamedays/faults.sh");

/// The beginning of each script about one server.
const FIND: &str = r#"
umask 077
fail() { echo "$*" >&2; exit 1; }
case $pid in
'' | *[!0-9]*) fail "--pid must print the process id of one server, but printed:" ${pid:-nothing} ;;
esac
dir=${HOME:?}/.holdfast-gameday
[ ! -e "$dir/$node" ] || fail "an earlier fault has not ended: run \`gameday abort\`"
"#;

/// Begins a fault, reports it, and ends it, also if somebody deletes the file while it begins. A write to a closed
/// connection must not end the shell.
const HOLD: &str = r#"
file=$dir/$node client= ended=
mkdir -p "$dir" && printf 'export pid=%s\n%s\n' "$pid" "$end" >"$file" || fail "cannot write $file"
finish() {
  [ -z "$ended" ] || return 0
  [ -z "$client" ] || kill "$client" 2>/dev/null
  sh -ec "$end" </dev/null >&2 && rm -f "$file" && ended=1
}
trap '' PIPE
trap 'exit 1' HUP INT TERM
trap finish EXIT
exec 3<&0
cat <&3 >/dev/null 2>&1 &
client=$!
sh -ec "$begin" </dev/null >&2 || exit 1
echo begun
while [ "$turns" -gt 0 ] && [ -e "$file" ] && kill -0 "$client" 2>/dev/null; do
  sleep 0.2
  turns=$((turns - 1))
done
finish
"#;

/// Ends all faults on a host. Prints a line for each.
const ABORT: &str = r#"
cd "${HOME:?}/.holdfast-gameday" 2>/dev/null || exit 0
status=0
for file in *; do
  [ -e "$file" ] || continue
  sh -e "./$file" </dev/null >&2 && rm -f "$file" && echo "$file" || status=1
done
(exit $status)
"#;

/// How to reach the hosts. In both commands `{host}` and `{id}` stand for the node's host name and id.
#[derive(Clone, Debug)]
pub(crate) struct Hosts {
    /// Runs the shell script on its standard input on the node's host, such as `ssh {host} sh`.
    pub(crate) shell: String,
    /// A shell command that prints the server's process id there.
    pub(crate) pid: String,
    /// Variables for the scripts of the plan.
    pub(crate) settings: BTreeMap<String, String>,
}

/// The shells that end the faults that have begun. They do so when this is dropped, which ends their connections.
pub(crate) struct Faults(Vec<(Member, Child)>);

impl Hosts {
    /// Checks that the server is found and that the fault can begin.
    pub(crate) async fn check(&self, member: &Member, fault: &Fault) -> anyhow::Result<()> {
        let check = quoted(&format!("{FAULTS}\n{}", fault.check));
        let script = self.about(member, &format!("sh -ec {check} </dev/null >&2"));
        self.run(member, &script).await.map(drop)
    }

    /// Begins the fault on all these nodes, or on none. It ends after `lasts` if nobody ends it before.
    pub(crate) async fn begin(
        &self,
        members: &[&Member],
        fault: &Fault,
        lasts: Duration,
    ) -> anyhow::Result<Faults> {
        let begin = quoted(&format!("{FAULTS}\n{}", fault.begin));
        let end = quoted(&format!("{}{FAULTS}\n{}", self.exports(), fault.end));
        let turns = lasts.as_millis().div_ceil(200);
        let script = format!("begin={begin}\nend={end}\nturns={turns}\n{HOLD}");
        let (mut faults, mut begun) = (Faults(Vec::new()), Ok(()));
        for member in members {
            match self.start(member, &self.about(member, &script)).await {
                Ok(shell) => faults.0.push(((*member).clone(), shell)),
                Err(why) => begun = Err(why),
            }
        }
        for (member, shell) in &mut faults.0 {
            begun = begun.and(until_begun(member.id, shell).await);
        }
        if let Err(why) = begun {
            let ended = faults.end(self).await;
            return Err(ended
                .err()
                .map_or_else(|| anyhow!("{why:#}"), |also| anyhow!("{why:#}; {also:#}")));
        }
        Ok(faults)
    }

    /// Ends all faults on the member's host, whoever began them. Returns the ids of the nodes.
    pub(crate) async fn abort(&self, member: &Member) -> anyhow::Result<Vec<String>> {
        let printed = self.run(member, &whole(ABORT)).await?;
        Ok(printed.lines().map(str::to_owned).collect())
    }

    /// A script that knows the server's process id.
    fn about(&self, member: &Member, script: &str) -> String {
        let pid = fill(&self.pid, member);
        let (exports, id) = (self.exports(), member.id);
        whole(&format!("{exports}node={id} pid=$({pid})\nexport pid\n{FIND}{script}"))
    }

    fn exports(&self) -> String {
        let export =
            |(name, value): (&String, &String)| format!("export {name}={}\n", quoted(value));
        self.settings.iter().map(export).collect()
    }

    /// Starts a shell on the host and sends the script.
    async fn start(&self, member: &Member, script: &str) -> anyhow::Result<Child> {
        let shell = fill(&self.shell, member);
        let mut words = shell.split_whitespace();
        let program = words.next().context("--shell is empty")?;
        let mut command = Command::new(program);
        // Ctrl-C in the terminal must reach only this program, which then ends the faults.
        #[cfg(unix)]
        command.process_group(0);
        let mut child = command
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .with_context(|| format!("running {program}"))?;
        let stdin = child.stdin.as_mut().context("a shell without input")?;
        // If this fails, the shell has ended, and its error is reported.
        drop(stdin.write_all(script.as_bytes()).await);
        Ok(child)
    }

    async fn run(&self, member: &Member, script: &str) -> anyhow::Result<String> {
        let done = finished(member.id, self.start(member, script).await?).await;
        done.map_err(|why| anyhow!("{why:#} (--shell: `{}`)", self.shell))
    }
}

impl Faults {
    /// A node whose fault has ended, or whose host has lost the connection.
    pub(crate) fn ended(&mut self) -> Option<u64> {
        let ended = |shell: &mut Child| !matches!(shell.try_wait(), Ok(None));
        self.0.iter_mut().find_map(|(member, shell)| ended(shell).then_some(member.id))
    }

    /// Ends all faults.
    pub(crate) async fn end(mut self, hosts: &Hosts) -> anyhow::Result<()> {
        for (_, shell) in &mut self.0 {
            drop(shell.stdin.take());
        }
        let mut failures = Vec::new();
        for (member, shell) in self.0 {
            if let Err(why) = finished(member.id, shell).await
                && hosts.abort(&member).await.is_err()
            {
                failures.push(format!("{why:#}"));
            }
        }
        ensure!(
            failures.is_empty(),
            "a fault may go on until its time is over, so run `gameday abort`: {}",
            failures.join("; ")
        );
        Ok(())
    }
}

/// Waits until a shell has begun the fault.
async fn until_begun(node: u64, shell: &mut Child) -> anyhow::Result<()> {
    let stdout = shell.stdout.as_mut().context("a shell without output")?;
    let mut lines = BufReader::new(stdout).lines();
    let line = timeout(ANSWER_TIME, lines.next_line())
        .await
        .with_context(|| format!("node {node}: its host does not answer"))?;
    if line?.as_deref() == Some("begun") {
        return Ok(());
    }
    let mut error = String::new();
    if let Some(stderr) = &mut shell.stderr {
        // Without it, the error is less clear.
        drop(timeout(ANSWER_TIME, stderr.read_to_string(&mut error)).await);
    }
    let error = match error.trim() {
        "" => "it was ended at once, perhaps by `gameday abort`",
        error => error,
    };
    bail!("node {node}: the fault could not begin: {error}")
}

/// Waits until a shell has ended, after closing its input. Returns what it printed.
async fn finished(node: u64, shell: Child) -> anyhow::Result<String> {
    let done = timeout(ANSWER_TIME, shell.wait_with_output())
        .await
        .with_context(|| format!("node {node}: its host does not answer"))??;
    let error = String::from_utf8_lossy(&done.stderr);
    let error = match error.trim() {
        "" => format!("its shell ended with {}", done.status),
        error => error.to_owned(),
    };
    ensure!(done.status.success(), "node {node}: {error}");
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}

/// A shell reads a whole group before it runs it, so the rest of its input is not taken for commands.
fn whole(script: &str) -> String {
    format!("{{\n{script}\nexit\n}}\n")
}

fn fill(command: &str, member: &Member) -> String {
    command.replace("{host}", host_of(&member.api)).replace("{id}", &member.id.to_string())
}

/// One word for a shell.
pub(crate) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// The host name in a URL.
fn host_of(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let end = rest.split('/').next().unwrap_or(rest);
    match end.rsplit_once(':') {
        Some((host, _)) => host.trim_matches(['[', ']']),
        None => end,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::Target;
    use holdfast_tests::eventually;
    use std::future::ready;
    use std::path::Path;

    fn member() -> Member {
        Member { id: 7, api: "https://n7.example:8200".to_owned(), ..Member::default() }
    }

    /// A fault that consists of a file with the value of a setting. It is renamed at the end.
    fn fault() -> Fault {
        Fault {
            target: Target::All,
            keeps_serving: true,
            needs_attempt: false,
            inject: None,
            check: "test -n \"$text\"".to_owned(),
            begin: "echo \"$text\" > \"$HOME/fault\"; test \"$text\" != bad".to_owned(),
            end: "cd; test -n \"$text\"; [ ! -e fault ] || mv fault ended".to_owned(),
        }
    }

    fn hosts(home: &Path, text: &str) -> Hosts {
        Hosts {
            shell: format!("env HOME={} sh", home.display()),
            pid: "echo 1{id}".to_owned(),
            settings: BTreeMap::from([("text".to_owned(), text.to_owned())]),
        }
    }

    #[test]
    fn host_is_taken_from_the_url() {
        for (url, host) in [
            ("https://10.0.0.1:8200", "10.0.0.1"),
            ("http://[::1]:8200/", "::1"),
            ("https://n1.example", "n1.example"),
        ] {
            assert_eq!(host_of(url), host);
        }
    }

    #[tokio::test]
    async fn fault_ends_in_time_or_by_abort() {
        let home = tempfile::tempdir().unwrap();
        let text = "it's $(a) \"text\"";
        let (hosts, member) = (hosts(home.path(), text), member());
        let [fault_file, ended_file] = ["fault", "ended"].map(|name| home.path().join(name));
        hosts.check(&member, &fault()).await.unwrap();
        // Nobody closes the connection.
        let brief = Duration::from_millis(200);
        let mut faults = hosts.begin(&[&member], &fault(), brief).await.unwrap();
        eventually("the time to be over", || ready(faults.ended() == Some(7))).await;
        let ended = std::fs::read_to_string(&ended_file).unwrap();
        assert_eq!(ended, format!("{text}\n"));
        faults.end(&hosts).await.unwrap();

        let hour = Duration::from_secs(3_600);
        let mut faults = hosts.begin(&[&member], &fault(), hour).await.unwrap();
        assert_eq!(faults.ended(), None);
        assert!(fault_file.exists());
        assert!(hosts.check(&member, &fault()).await.is_err(), "it goes on");
        assert_eq!(hosts.abort(&member).await.unwrap(), ["7"]);
        assert!(!fault_file.exists());
        eventually("the shell to notice", || ready(faults.ended() == Some(7))).await;
        faults.end(&hosts).await.unwrap();
        assert!(hosts.abort(&member).await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn fault_that_cannot_begin_is_undone() {
        let home = tempfile::tempdir().unwrap();
        let hour = Duration::from_secs(3_600);
        let bad = hosts(home.path(), "bad");
        assert!(bad.begin(&[&member()], &fault(), hour).await.is_err());
        assert!(!home.path().join("fault").exists());
        let nobody = Hosts { pid: "true".to_owned(), ..hosts(home.path(), "x") };
        let why = nobody.check(&member(), &fault()).await.unwrap_err();
        assert!(why.to_string().contains("but printed: nothing"), "{why}");
    }
}

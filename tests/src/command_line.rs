//! Runs `holdfast` and other programs, and reads what they print.

use crate::{Cluster, binary};
use std::io::{self, Write as _};
use std::process::{Child, Command, Output, Stdio};

impl Cluster {
    /// `holdfast` with the address of a node and the root token.
    #[must_use]
    pub fn cli(&self, id: usize) -> Command {
        let mut command = Command::new(binary());
        command.env("HOLDFAST_ADDR", &self.nodes[id - 1].api);
        command.env("HOLDFAST_TOKEN", &self.keys.root_token);
        command
    }

    /// Runs [`Cluster::cli`] for node 1 to its end.
    #[must_use]
    pub fn run(&self, args: &[&str]) -> Output {
        self.cli(1).args(args).output().expect("holdfast must start")
    }
}

/// What a program has printed: its output, followed by its errors. Panics if that is not UTF-8.
#[must_use]
pub fn printed(output: &Output) -> String {
    String::from_utf8([&output.stdout[..], &output.stderr].concat()).expect("text")
}

/// Starts a program with pipes, and offers it an input that it need not read.
pub fn start_with_input(command: &mut Command, input: &str) -> Child {
    feed(command, input.as_bytes()).0
}

/// Runs a program to its end. Panics if it does not take the input.
pub fn run_with_input(command: &mut Command, input: &[u8]) -> Output {
    let (child, written) = feed(command, input);
    let output = child.wait_with_output().expect("the program must end");
    written.expect("the program must read its input");
    output
}

fn feed(command: &mut Command, input: &[u8]) -> (Child, io::Result<()>) {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the program must start");
    let written = child.stdin.take().expect("a pipe").write_all(input);
    (child, written)
}

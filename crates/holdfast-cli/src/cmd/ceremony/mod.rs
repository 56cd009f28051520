//! `holdfast ceremony`: commands for key holders. Only `join` and `transcript` send a share, and none a private key.

mod check;
pub(crate) mod consent;
pub(crate) mod describe;
mod enroll;
mod follow;
mod holders;
mod join;
mod open;
mod transcript;
mod verify;

use crate::failure::Failure;
use crate::output::Output;
use crate::session::Session;
use clap::{Args, Subcommand};

/// Take part in key ceremonies as a key holder: unseal, rekey, generate root.
///
/// Without a subcommand, runs `holdfast ceremony join`.
#[derive(Args)]
pub(crate) struct Ceremony {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    Join(join::Join),
    Enroll(enroll::Enroll),
    Open(open::Open),
    Check(check::Check),
    Transcript(transcript::Transcript),
    Verify(verify::Verify),
}

impl Ceremony {
    /// Runs the command if it needs no server; otherwise returns it.
    pub(crate) fn run_offline(self, out: Output) -> Result<Option<Self>, Failure> {
        match self.command {
            Some(Command::Enroll(enroll)) => enroll.run(out)?,
            Some(Command::Open(open)) => open.run(out)?,
            Some(Command::Check(check)) if check.is_offline() => check.run_offline(out)?,
            command => return Ok(Some(Self { command })),
        }
        Ok(None)
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self.command {
            None => join::Join::default().run(session).await,
            Some(Command::Join(join)) => join.run(session).await,
            Some(Command::Check(check)) => check.run(session).await,
            Some(Command::Transcript(transcript)) => transcript.run(session).await,
            Some(Command::Verify(verify)) => verify.run(session),
            Some(Command::Enroll(enroll)) => enroll.run(session.out),
            Some(Command::Open(open)) => open.run(session.out),
        }
    }
}

//! `holdfast ceremony`: commands for key holders. None sends a private key.

pub(crate) mod channel;
mod check;
pub(crate) mod consent;
pub(crate) mod custody;
pub(crate) mod describe;
mod enroll;
mod follow;
mod holders;
pub(crate) mod join;
mod key_file;
pub(crate) mod link;
pub(crate) mod named_holder;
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
    #[command(flatten)]
    flags: join::JoinFlags,
}

#[derive(Subcommand)]
enum Command {
    Join(join::Join),
    Enroll(enroll::Enroll),
    Open(open::Open),
    Check(check::Check),
    Link(link::Link),
    /// Prove that you still have your key or share, without sending it.
    Prove {
        #[command(flatten)]
        holder: custody::ShareOrKey,
        /// Send the share. One from an earlier release needs this once, unless it was used since.
        #[arg(long, conflicts_with = "key")]
        send_share: bool,
    },
    /// List the key holders, and when each last proved custody.
    ///
    /// Requires a token with `sudo`, --key, or a key share.
    Holders(custody::ShareOrKey),
    /// Send a test message to the key holders' webhook from each node in --addr.
    ///
    /// Requires a token with `sudo`.
    TestWebhook,
    Transcript(transcript::Transcript),
    Verify(verify::Verify),
}

impl Ceremony {
    /// Runs the command if it needs no server; otherwise returns it.
    pub(crate) fn run_offline(self, out: Output) -> Result<Option<Self>, Failure> {
        if self.command.is_some() && self.flags != join::JoinFlags::default() {
            return Err(Failure::local("put the flags after the subcommand"));
        }
        match self.command {
            Some(Command::Enroll(enroll)) => enroll.run(out)?,
            Some(Command::Open(open)) => open.run(out)?,
            Some(Command::Check(check)) if check.is_offline() => check.run_offline(out)?,
            command => return Ok(Some(Self { command, ..self })),
        }
        Ok(None)
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self.command {
            None => self.flags.run(session, None).await,
            Some(Command::Join(join)) => join.flags.run(session, join.share.as_deref()).await,
            Some(Command::TestWebhook) => link::test_webhook(session).await,
            Some(Command::Link(link)) => link.run(session).await,
            Some(Command::Prove { holder, send_share }) => holder.prove(session, send_share).await,
            Some(Command::Holders(holder)) => holder.list(session).await,
            Some(Command::Check(check)) => check.run(session).await,
            Some(Command::Transcript(transcript)) => transcript.run(session).await,
            Some(Command::Verify(verify)) => verify.run(session),
            Some(Command::Enroll(enroll)) => enroll.run(session.out),
            Some(Command::Open(open)) => open.run(session.out),
        }
    }
}

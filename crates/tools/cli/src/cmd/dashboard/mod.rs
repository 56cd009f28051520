//! `holdfast dashboard`: the state of the cluster in a terminal.

mod board;
mod facts;
mod samples;
mod screen;

use crate::failure::Failure;
use crate::session::Session;
use board::Board;
use clap::Args;
use facts::Facts;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use serde_json::Value as Json;
use std::collections::VecDeque;
use std::io::IsTerminal;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::sleep;

/// Pause between two refreshes.
const EVERY: Duration = Duration::from_secs(2);
/// Time between the two measurements of `--once`, from which it computes rates.
const ONCE: Duration = Duration::from_secs(1);
/// Rates are those since the oldest of so many refreshes.
const KEPT: usize = 15;
/// Former requests per second that are kept for the chart.
const HISTORY: usize = 1_000;

/// Show a live dashboard of nodes, request rates, latencies and alarms.
///
/// Refreshes every two seconds; press `q` to quit. Requires `read` on sys/ha-status and
/// sys/metrics. Without these permissions, it shows less and says what is missing.
#[derive(Args)]
pub(crate) struct Dashboard {
    /// Print the state once, as text. This is the default if standard output is not a terminal.
    #[arg(long)]
    once: bool,
}

impl Dashboard {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let first = Facts::collect(session).await?;
        if self.once || session.out.is_json() || !std::io::stdout().is_terminal() {
            sleep(ONCE).await;
            let now = Facts::collect(session).await?;
            return print(session, &Board::new(Some(&first), &now));
        }
        let failed = |error: std::io::Error| {
            Failure::caused_by("cannot use the terminal; try --once", &error)
        };
        let mut terminal = ratatui::try_init().map_err(failed)?;
        let ended = follow(session, first, &mut terminal).await;
        ratatui::restore();
        ended.map_err(failed)
    }
}

fn print(session: &Session, board: &Board) -> Result<(), Failure> {
    let out = session.out;
    if out.is_json() {
        return out.json(&serde_json::to_value(board).unwrap_or(Json::Null));
    }
    out.line(&screen::summary(board))?;
    out.line("")?;
    let rows: Vec<Vec<String>> = board.nodes.iter().map(|row| screen::cells(row).into()).collect();
    out.table(&screen::headings(), &rows)?;
    out.line("")?;
    match &board.alarms[..] {
        [] => out.line("No alarms.")?,
        alarms => alarms.iter().try_for_each(|alarm| out.line(&format!("Alarm: {alarm}")))?,
    }
    board.missing.iter().try_for_each(|text| out.line(&format!("Not shown: {text}")))
}

/// What the user did.
enum Input {
    Quit,
    /// The terminal has another size.
    Redraw,
}

/// Reads keys on a thread of its own, which ends with the process.
fn inputs() -> mpsc::Receiver<Input> {
    let (sender, inputs) = mpsc::channel(16);
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            let input = match event {
                Event::Key(key) if key.kind == KeyEventKind::Press => {
                    let is_interrupt = key.modifiers.contains(KeyModifiers::CONTROL)
                        && key.code == KeyCode::Char('c');
                    match key.code {
                        KeyCode::Char('q') | KeyCode::Esc => Input::Quit,
                        _ if is_interrupt => Input::Quit,
                        _ => continue,
                    }
                }
                Event::Resize(..) => Input::Redraw,
                _ => continue,
            };
            if sender.blocking_send(input).is_err() {
                return;
            }
        }
    });
    inputs
}

/// Refreshes the dashboard until the user quits.
async fn follow(
    session: &Session,
    first: Facts,
    terminal: &mut DefaultTerminal,
) -> std::io::Result<()> {
    let mut inputs = inputs();
    let mut kept = VecDeque::from([first]);
    let mut history = Vec::new();
    let mut board = Board::new(None, &kept[0]);
    loop {
        terminal.draw(|frame| screen::draw(frame, &board, &history))?;
        let next = async {
            sleep(EVERY).await;
            Facts::collect(session).await
        };
        let mut next = std::pin::pin!(next);
        let collected = loop {
            tokio::select! {
                collected = &mut next => break collected,
                input = inputs.recv() => match input {
                    Some(Input::Redraw) => {
                        terminal.draw(|frame| screen::draw(frame, &board, &history))?;
                    }
                    Some(Input::Quit) | None => return Ok(()),
                },
            }
        };
        match collected {
            Ok(now) => {
                if kept.len() >= KEPT {
                    kept.pop_front();
                }
                board = Board::new(kept.front(), &now);
                kept.push_back(now);
            }
            Err(failure) => {
                let why = session.failure(failure).first_line();
                board.alarms = vec![format!("No node is reachable: {why}")];
                board.nodes.clear();
                (board.leader, board.serving) = (None, 0);
            }
        }
        if history.len() >= HISTORY {
            history.remove(0);
        }
        history.push(rounded(board.requests_per_s));
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a rate is never negative, and far below the largest number"
)]
fn rounded(rate: Option<f64>) -> u64 {
    rate.unwrap_or(0.0).round() as u64
}

//! `sys/gameday`: faults that nodes inject into themselves, and the results of game days.

pub(crate) mod faults;
pub(crate) mod injector;
pub(crate) mod results;

use holdfast_barrier::{FormatGate, Txn};
use holdfast_contract::Refusal;

fn require_format(txn: &mut Txn) -> Result<(), Refusal> {
    if txn.supports(FormatGate::GAME_DAYS)? {
        return Ok(());
    }
    let text =
        "game days need cluster format 11: upgrade all nodes, and try again when all are running";
    Err(Refusal::Invalid(text.to_owned()))
}

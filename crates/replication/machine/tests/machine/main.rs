//! Tests of the state machine through its public interface.

mod golden;
#[cfg(test)]
mod model;
mod replay;
mod replica;
mod ring;
mod validate;

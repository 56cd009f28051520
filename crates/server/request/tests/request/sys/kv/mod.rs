//! Routes that move, copy, restore and upgrade KV secrets.

mod restore;
mod transfer;
mod upgrade;

//! Game days: the command, its drills, and the faults that nodes inject.

mod command;
mod drills;
mod injected_faults;

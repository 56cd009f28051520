//! Starts the database systems of Debian's packages for tests.

mod directory;
mod home_made;
mod process;
mod server;

pub use directory::Directory;
pub use holdfast_ports::free_port;
pub use home_made::HomeMade;
pub use process::Process;
pub use server::{DatabaseServer, certificates, is_installed, is_root};

//! Tests of the program on a terminal.

use rustix::process::Signal;
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;
use std::time::{Duration, Instant};

#[test]
fn ctrl_c_at_a_hidden_prompt_restores_the_echo() {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let keyboard = openpt(flags).unwrap();
    unlockpt(&keyboard).unwrap();
    let terminal = ioctl_tiocgptpeer(&keyboard, flags).unwrap();
    let echoes = || tcgetattr(&terminal).unwrap().local_modes.contains(LocalModes::ECHO);
    // The prompt uses the controlling terminal.
    let mut login = Command::new("/usr/bin/setsid")
        .args(["--ctty", env!("CARGO_BIN_EXE_holdfast"), "login"])
        .env_clear()
        .env("HOLDFAST_ADDR", "http://127.0.0.1:1")
        .stdin(terminal.try_clone().unwrap())
        .spawn()
        .unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    while echoes() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(10));
    }
    let has_prompted = !echoes();
    rustix::io::write(&keyboard, b"\x03").unwrap();
    let status = login.wait().unwrap();
    assert!(has_prompted && echoes());
    assert_eq!(status.signal(), Some(Signal::INT.as_raw()));
}

//! Keeps the logs of a test that fails.

use std::process::Command;
use std::sync::Once;
use std::{env, panic};

/// Lets xtask read the logs in the test's temporary directories after a panic, which deletes them.
pub fn keep_logs_on_panic() {
    static INSTALLED: Once = Once::new();
    let Some(kept) = env::var_os("HOLDFAST_KEPT") else {
        return;
    };
    INSTALLED.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            print(panic);
            let mut link = Command::new("cp");
            link.arg("-alxfT").arg(env::temp_dir()).arg(&kept);
            let _files_may_vanish = link.output();
        }));
    });
}

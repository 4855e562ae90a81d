//! Faults that a program may or may not survive, and which of its exits they explain.

use std::time::Duration;

use mesita_base::time::Mono;
use nix::libc::{SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV};

/// How long after such a fault any exit is attributed to it.
pub(crate) const REACTION_TIME: Duration = Duration::from_secs(10);
/// Shells add this to the number of the signal that terminated a process.
const SIGNAL_EXIT_BASE: i32 = 128;
/// The exit code of a Rust program that has panicked.
const RUST_PANIC: i32 = 101;

/// Whether an exit code is one with which the system or the program itself reports a bug.
pub(crate) fn is_fatal(code: i32) -> bool {
    code == RUST_PANIC || [SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV].contains(&(code - SIGNAL_EXIT_BASE))
}

/// Why an exit would not be a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AllowedExit {
    /// The test has sent a signal that usually terminates a program.
    Signal { number: i32, sent: Mono },
    /// A nemesis has filled the disk. `freed` is `None` while it is full.
    FullDisk { freed: Option<Mono> },
}

impl AllowedExit {
    pub(crate) fn explains_exit(self, code: i32, now: Mono) -> bool {
        match self {
            // A graceful shutdown may take any time.
            Self::Signal { number, .. } => {
                self.predicts_exit(now) && !is_fatal(code) || code == 0 || code == SIGNAL_EXIT_BASE + number
            }
            Self::FullDisk { freed } => {
                // Databases abort or panic on purpose if they cannot write, and a write to a mapped file causes SIGBUS.
                let is_plausible = !is_fatal(code)
                    || code == RUST_PANIC
                    || [SIGABRT, SIGBUS].contains(&(code - SIGNAL_EXIT_BASE));
                is_plausible && freed.is_none_or(|freed| now.since(freed) < REACTION_TIME)
            }
        }
    }

    /// Whether the program is probably exiting, even if it still passes its readiness check.
    pub(crate) fn predicts_exit(self, now: Mono) -> bool {
        matches!(self, Self::Signal { sent, .. } if now.since(sent) < REACTION_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_survived_signal_explains_only_a_graceful_exit() {
        let sent = Mono::default();
        let late = sent.after(REACTION_TIME);
        let term = AllowedExit::Signal { number: 15, sent };
        assert!(term.predicts_exit(sent) && term.explains_exit(2, sent));
        assert!(
            !term.predicts_exit(late) && !term.explains_exit(134, sent) && !term.explains_exit(101, sent)
        );
        assert_eq!([0, 143, 1, 139].map(|code| term.explains_exit(code, late)), [true, true, false, false]);
    }

    #[test]
    fn a_full_disk_explains_exits_until_shortly_after_it_has_space_again() {
        let start = Mono::default();
        let late = start.after(REACTION_TIME);
        assert!(AllowedExit::FullDisk { freed: None }.explains_exit(1, late));
        let freed = AllowedExit::FullDisk { freed: Some(start) };
        assert!(freed.explains_exit(1, start) && !freed.explains_exit(1, late));
        assert!(!freed.predicts_exit(start));
        assert_eq!(
            [101, 134, 135, 139].map(|code| freed.explains_exit(code, start)),
            [true, true, true, false]
        );
    }
}

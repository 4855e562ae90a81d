//! Tells a corrected clock from one that is slightly behind, for the schedules of backups and jobs.

use std::time::Duration;

use mesita_base::time::Timestamp;

/// After a smaller step back, a schedule waits for the clock to catch up, so that nothing runs twice. cron has the same limit.
const MAX_CLOCK_LAG: Duration = Duration::from_secs(3 * 3_600);

/// Whether a time was recorded by a clock that was far ahead. A schedule that waited for it might not run for months.
pub(crate) fn is_from_wrong_clock(recorded: Timestamp, now: Timestamp) -> bool {
    recorded > now.after(MAX_CLOCK_LAG)
}

//! Statistics of an app's tasks (`embed=apps.taskStats`).

use mesita_api::v1::TaskState;
use mesita_base::time::Timestamp;
use mesita_messages::apps::{LifeTime, SelectionStats, Stats, StatsCounts, TaskStats};
use mesita_state::AppVersion;

use crate::core::TaskView;

/// What the statistics count of a task.
#[derive(Clone, Copy, Debug)]
struct CountedTask {
    version_ns: i64,
    state: TaskState,
    started: Option<Timestamp>,
    /// Whether all health checks succeed. `None` if none has a result.
    is_healthy: Option<bool>,
}

impl CountedTask {
    fn new(task: &TaskView<'_>) -> Self {
        let health = task.health_results().map(|result| result.alive).reduce(|one, other| one && other);
        Self {
            version_ns: task.instance.version_ns,
            state: task.state(),
            started: task.started(),
            is_healthy: health,
        }
    }
}

/// Returns statistics of all tasks, and of the tasks before and after the last changes. Omits groups without tasks.
pub(super) fn stats(tasks: &[TaskView<'_>], version: &AppVersion, now: Timestamp) -> TaskStats {
    count(&tasks.iter().map(CountedTask::new).collect::<Vec<_>>(), version, now)
}

fn count(tasks: &[CountedTask], version: &AppVersion, now: Timestamp) -> TaskStats {
    let select = |belongs: &dyn Fn(&CountedTask) -> bool| {
        let selected: Vec<CountedTask> = tasks.iter().copied().filter(belongs).collect();
        if selected.is_empty() { None } else { Some(SelectionStats { stats: summary(&selected, now) }) }
    };
    TaskStats {
        started_after_last_scaling: select(&|task| task.version_ns >= version.last_scaling_ns),
        with_latest_config: select(&|task| task.version_ns >= version.last_config_change_ns),
        with_outdated_config: select(&|task| task.version_ns < version.last_config_change_ns),
        total_summary: select(&|_| true),
    }
}

fn summary(tasks: &[CountedTask], now: Timestamp) -> Stats {
    let count =
        |is_counted: &dyn Fn(&CountedTask) -> bool| tasks.iter().filter(|task| is_counted(task)).count();
    let counts = StatsCounts {
        staged: count(&|task| matches!(task.state, TaskState::TaskStaging | TaskState::TaskStarting)),
        running: count(&|task| task.state == TaskState::TaskRunning),
        healthy: count(&|task| task.is_healthy == Some(true)),
        unhealthy: count(&|task| task.is_healthy == Some(false)),
    };
    let mut shown = Stats { counts, life_time: None };
    let started = tasks.iter().filter_map(|task| task.started);
    let mut lives: Vec<f64> = started.map(|started| now.since(started).as_secs_f64()).collect();
    lives.sort_by(f64::total_cmp);
    if let (Some(low), Some(high)) = (lives.get((lives.len().max(1) - 1) / 2), lives.get(lives.len() / 2)) {
        let number = u32::try_from(lives.len()).unwrap_or(u32::MAX);
        let average = lives.iter().sum::<f64>() / f64::from(number);
        shown.life_time =
            Some(LifeTime { average_seconds: average, median_seconds: f64::midpoint(*low, *high) });
    }
    shown
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_nanos(seconds * 1_000_000_000)
    }

    #[test]
    fn tasks_are_counted_by_what_they_belong_to() {
        let task = |version: i64, state, started: Option<i64>, is_healthy| CountedTask {
            version_ns: at(version).nanos(),
            state,
            started: started.map(at),
            is_healthy,
        };
        let tasks = [
            task(10, TaskState::TaskRunning, Some(11), Some(true)),
            task(20, TaskState::TaskRunning, Some(21), Some(false)),
            task(20, TaskState::TaskRunning, Some(31), None),
            task(30, TaskState::TaskStaging, None, None),
        ];
        let version = AppVersion {
            last_scaling_ns: at(30).nanos(),
            last_config_change_ns: at(20).nanos(),
            ..AppVersion::default()
        };
        let shown = json!(count(&tasks, &version, at(41)));
        let total = &shown["totalSummary"]["stats"];
        assert_eq!(total["counts"], json!({ "staged": 1, "running": 3, "healthy": 1, "unhealthy": 1 }));
        assert_eq!(total["lifeTime"], json!({ "averageSeconds": 20.0, "medianSeconds": 20.0 }));
        assert_eq!(shown["withOutdatedConfig"]["stats"]["counts"]["running"], 1);
        assert_eq!(shown["withLatestConfig"]["stats"]["lifeTime"]["medianSeconds"], 15.0);
        let scaled = &shown["startedAfterLastScaling"]["stats"];
        assert_eq!((&scaled["counts"]["staged"], scaled.get("lifeTime")), (&json!(1), None));
        assert_eq!(json!(count(&[], &version, at(41))), json!({}), "groups without tasks are left out");
    }
}

//! Limits the request rate of each client of a route on this node.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Mutex;
use std::time::Duration;

use governor::clock::Clock as _;
use governor::{DefaultKeyedRateLimiter, Quota};
use mesita_definitions::route_rules::RateLimit;

use super::lock;

/// Number of clients at which those with a full bucket are forgotten for the first time.
const MIN_CLEANUP_CLIENTS: usize = 1024;
/// Maximum number of clients that a route remembers. Beyond it, all start again with a full bucket: a limit per client
/// cannot stop so many addresses anyway, and rejecting new ones would lock everyone out.
const MAX_CLIENTS: usize = 100_000;

pub(super) struct RateLimiter {
    quota: Quota,
    state: Mutex<Buckets>,
}

struct Buckets {
    by_client: DefaultKeyedRateLimiter<IpAddr>,
    /// The number of clients at which the next cleanup is due.
    cleanup_at: usize,
}

impl RateLimiter {
    /// Returns `None` if a number is zero.
    pub(super) fn new(limit: RateLimit) -> Option<Self> {
        let interval = Duration::from_millis(limit.period_ms).checked_div(limit.average)?;
        let quota = Quota::with_period(interval)?.allow_burst(NonZeroU32::new(limit.burst)?);
        let buckets =
            Buckets { by_client: governor::RateLimiter::keyed(quota), cleanup_at: MIN_CLEANUP_CLIENTS };
        Some(Self { quota, state: Mutex::new(buckets) })
    }

    /// Counts a request. The error is the time until the client may send another one.
    pub(super) fn check(&self, client: IpAddr) -> Result<(), Duration> {
        let buckets = &mut *lock(&self.state);
        if buckets.by_client.len() >= buckets.cleanup_at {
            buckets.by_client.retain_recent();
            if buckets.by_client.len() >= MAX_CLIENTS {
                buckets.by_client = governor::RateLimiter::keyed(self.quota);
            }
            buckets.by_client.shrink_to_fit();
            buckets.cleanup_at = (buckets.by_client.len() * 2).max(MIN_CLEANUP_CLIENTS);
        }
        let limiter = &buckets.by_client;
        limiter.check_key(&client).map_err(|denied| denied.wait_time_from(limiter.clock().now()))
    }
}

//! Retries writes to the API server that a failover of its datastore has interrupted.
//!
//! `kube` retries statuses 429, 503 and 504. A write that is in flight when an etcd member fails gets 500 instead, and
//! may or may not have taken effect. Giving up would leave a command with several steps half done.

use std::time::Duration;

/// Runs `attempt` until its result is not status 500, for at most [`RETRIES_MAX`] retries. Its argument says whether
/// an earlier attempt may have taken effect.
pub(crate) async fn write<T, F>(mut attempt: impl FnMut(bool) -> F) -> kube::Result<T>
where
    F: Future<Output = kube::Result<T>>,
{
    for retries in 0..RETRIES_MAX {
        match attempt(retries > 0).await {
            Err(kube::Error::Api(status)) if status.code == 500 => tokio::time::sleep(RETRY_DELAY).await,
            certain => return certain,
        }
    }
    attempt(true).await
}

/// The retries together outlast an election of etcd, which takes 1 to 2 s by default.
const RETRIES_MAX: usize = 5;
const RETRY_DELAY: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;

    /// Writes to a server that fails with `codes` and then succeeds. Returns success and each attempt's argument.
    async fn attempts(codes: &[u16]) -> (bool, Vec<bool>) {
        let (mut codes, mut attempts) = (codes.iter(), Vec::new());
        let written = write(|is_retry| {
            attempts.push(is_retry);
            let status = codes.next().map(|code| Status::failure("", "").with_code(*code));
            std::future::ready(status.map_or(Ok(()), |status| Err(kube::Error::Api(status.boxed()))))
        });
        (written.await.is_ok(), attempts)
    }

    #[tokio::test(start_paused = true)]
    async fn only_unknown_outcomes_are_retried_and_not_forever() {
        assert_eq!(attempts(&[500, 500]).await, (true, vec![false, true, true]));
        assert_eq!(attempts(&[403]).await, (false, vec![false]));
        let (is_written, attempts) = attempts(&[500; 20]).await;
        assert_eq!((is_written, attempts.len()), (false, RETRIES_MAX + 1));
    }
}

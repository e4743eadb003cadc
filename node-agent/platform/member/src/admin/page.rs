//! Gives the status page what its reader may see of this member.

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use futures::future::BoxFuture;
use prometheus::proto::MetricFamily;
use replication::{NodeStatus, RecentEntry};

use super::{Admin, Reader};
use crate::page::{Page, Parts};

/// Renders the parts of the page that only a reader with a token or a login may see.
pub type PageParts = Arc<dyn Fn() -> BoxFuture<'static, Parts> + Send + Sync>;

pub(super) async fn response(page: &Page, admin: &Admin, reader: Reader) -> Response {
    let parts = match (reader, &admin.page_parts) {
        (Reader::Anonymous, _) => None,
        (Reader::Authorized, None) => Some(Parts::default()),
        (Reader::Authorized, Some(parts)) => Some(parts().await),
    };
    page.response(admin.status_for(reader), parts).await
}

impl crate::page::Member for Admin {
    fn node_status(&self) -> NodeStatus {
        self.look().status
    }

    fn metrics(&self) -> Vec<MetricFamily> {
        let seen = self.look();
        self.metrics.gather(&seen.status, seen.not_ready.is_none())
    }

    fn recent(&self, entries_max: u64) -> BoxFuture<'_, std::io::Result<Vec<RecentEntry>>> {
        self.control.recent(entries_max)
    }

    fn stretch(&self, timeout: Duration) -> Duration {
        self.control.stretch(timeout)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::http::{HeaderMap, header};
    use replication::Shutdown;
    use tokio::task::JoinSet;

    use super::*;
    use crate::admin::fake::Setup;
    use crate::admin::{router, server};

    /// A member, its page, and the page's answers.
    struct TestPage {
        admin: Arc<Admin>,
        page: Page,
    }

    impl TestPage {
        fn new(setup: Setup) -> Self {
            let admin = Arc::new(setup.admin().0);
            let page = Page::new(admin.section, admin.version, admin.clone());
            Self { admin, page }
        }

        async fn get(&self) -> (HeaderMap, String) {
            let (parts, body) = response(&self.page, &self.admin, Reader::Authorized)
                .await
                .into_parts();
            let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
            (parts.headers, String::from_utf8(body.to_vec()).unwrap())
        }
    }

    #[tokio::test]
    async fn page_may_load_and_run_nothing_but_its_own_style_and_script() {
        let mut setup = Setup::new(true, "127.0.0.1:9401", "127.0.0.1:9402");
        setup.status.members.clear();
        let (headers, page) = TestPage::new(setup).get().await;
        let policy = headers[header::CONTENT_SECURITY_POLICY].to_str().unwrap();
        assert!(
            policy.starts_with("default-src 'none'; style-src 'nonce-"),
            "{policy}"
        );
        assert!(!policy.contains("unsafe"), "{policy}");
        let nonce = policy
            .split('\'')
            .find_map(|part| part.strip_prefix("nonce-"))
            .unwrap();
        assert!(page.contains(&format!("<script nonce=\"{nonce}\">")), "{page}");
    }

    #[tokio::test]
    async fn other_members_are_queried_and_unreachable_ones_are_named() {
        let listener = server::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut other = Setup::new(false, &address, &address);
        other.status.node_id = Some(2);
        other.status.members.clear();
        other.status.alarm = Some("its disk is full".to_owned());
        let until = Shutdown::new();
        let mut tasks = JoinSet::new();
        tasks.spawn(server::serve(
            listener,
            router(other.admin().0),
            crate::admin::fake::OneToken,
            until.clone(),
        ));
        let asked = TestPage::new(Setup::new(true, "127.0.0.1:9401", &address));
        let page = asked.get().await.1;
        assert!(page.contains("the group has two voters"), "{page}");
        assert!(page.contains("needs help: its disk is full"), "{page}");
        until.request();
        tasks.join_next().await.unwrap().unwrap();
        // Statuses are cached for a second.
        while !asked.get().await.1.contains("no response for at least") {
            tokio::task::yield_now().await;
        }
    }
}

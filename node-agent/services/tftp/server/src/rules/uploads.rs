//! Upload rules: which uploads are accepted, and with which options. Pure.

use std::net::IpAddr;

use ipnet::IpNet;
use tftp_core::packet::{self, ErrorCode, Limits, Mode, Request};
use tftp_core::path::FilePath;
use tftp_core::refusal::Refusal;
use tftp_core::state::{SessionKey, TransferMode};

use crate::files::UploadSpec;

/// Maximum upload window in blocks, regardless of the configured limit. With the largest blocks that is 2 MiB, and an
/// upload can buffer twice as much.
const WINDOW_SIZE_MAX: u16 = 32;

/// Which files clients may upload.
#[derive(Debug, Clone, Default)]
pub struct Uploads {
    /// The upload rules. Without any, all uploads are refused.
    pub rules: Vec<UploadRule>,
    /// Maximum size of an uploaded file, in bytes as sent.
    pub bytes_max: u64,
}

/// Allows uploads under a prefix. If several rules match a name, the longest prefix wins.
#[derive(Debug, Clone)]
pub struct UploadRule {
    /// The path prefix that the rule covers; empty for all paths.
    pub prefix: String,
    /// Whether existing files may be overwritten.
    pub overwrite: bool,
    /// The client networks that may upload; empty for all clients.
    pub from: Vec<IpNet>,
    /// Whether to skip replication until the upload is complete. Such an upload is lost if the leader fails.
    pub leader_only: bool,
}

impl Uploads {
    /// Whether any client may upload `path`.
    pub fn covers(&self, path: &FilePath) -> bool {
        self.covering(path).next().is_some()
    }

    pub(super) fn rule(&self, path: &FilePath, client: IpAddr) -> Option<&UploadRule> {
        // A dual-stack socket reports IPv4 clients as IPv4-mapped IPv6 addresses.
        let client = client.to_canonical();
        let fitting = self
            .covering(path)
            .filter(|rule| rule.from.is_empty() || rule.from.iter().any(|network| network.contains(&client)));
        fitting.max_by_key(|rule| rule.prefix.len())
    }

    /// No rule covers the names of network boot, in any letter case: a file there decides what machines run.
    fn covering(&self, path: &FilePath) -> impl Iterator<Item = &UploadRule> {
        let is_boot = path.as_str().to_lowercase().starts_with(crate::boot::ROOT);
        let rules = self.rules.iter();
        rules.filter(move |rule| !is_boot && path.as_str().starts_with(&rule.prefix))
    }

    /// Checks whether `client` may upload `name`, and returns the path with the matching rule.
    ///
    /// # Errors
    /// The message for the client, when the name is invalid or no rule allows the upload.
    pub fn permit(&self, name: &str, client: IpAddr) -> Result<(FilePath, &UploadRule), String> {
        let path = FilePath::try_new(name).map_err(|error| error.to_string())?;
        match self.rule(&path, client) {
            Some(rule) => Ok((path, rule)),
            None => Err("uploading a file with this name is not allowed".to_owned()),
        }
    }

    /// Validates a write request for `name` and negotiates its options. Does not check the existing files.
    pub fn check(
        &self,
        request: &Request,
        name: &str,
        key: SessionKey,
        mut limits: Limits,
    ) -> Result<UploadSpec, Refusal> {
        if self.rules.is_empty() {
            return Err(refused("this server does not accept uploads"));
        }
        let netascii = transfer_mode(&request.mode)? == TransferMode::Netascii;
        let (path, rule) = self.permit(name, key.client()).map_err(refused)?;
        let (announced, bytes_max) = (packet::transfer_size(&request.options), self.bytes_max);
        if announced > bytes_max {
            let message = format!("the file is too large: the upload limit is {bytes_max} bytes");
            return Err(Refusal::new(ErrorCode::DiskFull, message, "too_large"));
        }
        limits.window_size_max = limits.window_size_max.min(WINDOW_SIZE_MAX);
        limits.file_len = announced;
        let agreed = packet::negotiate(&request.options, &limits);
        Ok(UploadSpec {
            key,
            path,
            overwrite: rule.overwrite,
            netascii,
            // The stored size of netascii differs.
            declared: (announced > 0 && !netascii).then_some(announced),
            block_size: agreed.block_size,
            window_size: agreed.window_size,
            timeout_ms: agreed.timeout.map_or(0, |seconds| u32::from(seconds) * 1000),
            oack: agreed.oack.unwrap_or_default(),
            leader_only: rule.leader_only,
        })
    }
}

/// Refuses an upload with error code 2 (access violation), because U-Boot retries forever after any code but 1 and 2.
pub(crate) fn refused(message: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::AccessViolation, message, "write_refused")
}

/// The mode of a read or write request, if the server has it.
pub(crate) fn transfer_mode(mode: &Mode) -> Result<TransferMode, Refusal> {
    let message = "mode not supported: use octet or netascii";
    match mode {
        Mode::Octet => Ok(TransferMode::Octet),
        Mode::Netascii => Ok(TransferMode::Netascii),
        Mode::Unknown(_) => Err(Refusal::new(ErrorCode::IllegalOperation, message, "bad_mode")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tftp_core::packet::{RequestKind, RequestOption};

    fn rule(prefix: &str, overwrite: bool, from: &[&str]) -> UploadRule {
        UploadRule {
            prefix: prefix.to_owned(),
            overwrite,
            from: from.iter().map(|network| network.parse().unwrap()).collect(),
            leader_only: false,
        }
    }

    fn ask(name: &str, client: &str, options: &[(&str, &str)]) -> Result<UploadSpec, Refusal> {
        let uploads = Uploads {
            rules: vec![
                rule("backup/", true, &[]),
                rule("backup/locked/", false, &[]),
                rule("lab/", true, &["10.1.0.0/16", "fd00::/8"]),
            ],
            bytes_max: 1000,
        };
        let request = Request {
            kind: RequestKind::Write,
            path: name.to_owned(),
            mode: Mode::Octet,
            options: options
                .iter()
                .map(|(name, value)| RequestOption {
                    name: (*name).to_owned(),
                    value: (*value).to_owned(),
                })
                .collect(),
        };
        let client = (client.parse::<IpAddr>().unwrap(), 2000).into();
        let key = SessionKey::new(client, ([10, 0, 0, 1], 69).into());
        let limits = Limits {
            block_size_max: 65_464,
            window_size_max: 64,
            file_len: 0,
        };
        uploads.check(&request, name, key, limits)
    }

    #[track_caller]
    fn refused(result: Result<UploadSpec, Refusal>) -> ErrorCode {
        result.expect_err("it is refused").code
    }

    #[test]
    fn longest_prefix_counts() {
        assert!(ask("backup/sw1", "10.9.9.9", &[]).is_ok_and(|wanted| wanted.overwrite));
        assert!(ask("/backup//locked/sw1", "10.9.9.9", &[]).is_ok_and(|wanted| !wanted.overwrite));
        assert_eq!(
            refused(ask("boot/image", "10.9.9.9", &[])),
            ErrorCode::AccessViolation
        );
        assert_eq!(
            refused(ask("backup/../boot", "10.9.9.9", &[])),
            ErrorCode::AccessViolation
        );
    }

    #[test]
    fn rule_for_all_names_permits_no_upload_of_a_boot_file() {
        let uploads = Uploads {
            rules: vec![rule("", true, &[])],
            bytes_max: 1,
        };
        let is_permitted = |name| uploads.permit(name, [10, 9, 9, 9].into()).is_ok();
        let names = [
            "quorate-boot.cfg",
            "quorate-boot/start.ipxe",
            "/Quorate-Boot/loaders/i386.efi",
        ];
        assert_eq!(names.map(is_permitted), [true, false, false]);
    }

    #[test]
    fn networks_bound_who_may_write() {
        assert!(ask("lab/a", "10.1.2.3", &[]).is_ok());
        assert!(ask("lab/a", "fd00::1", &[]).is_ok());
        assert!(ask("lab/a", "::ffff:10.1.2.3", &[]).is_ok());
        assert_eq!(refused(ask("lab/a", "10.2.2.3", &[])), ErrorCode::AccessViolation);
    }

    #[test]
    fn announced_size_is_repeated_and_bounded() {
        let wanted = ask("backup/a", "10.1.2.3", &[("tsize", "1000"), ("windowsize", "64")])
            .ok()
            .unwrap();
        assert_eq!(wanted.declared, Some(1000));
        assert_eq!(wanted.window_size, WINDOW_SIZE_MAX);
        assert!(wanted.oack.windows(10).any(|window| window == b"tsize\x001000"));
        assert_eq!(
            refused(ask("backup/a", "10.1.2.3", &[("tsize", "1001")])),
            ErrorCode::DiskFull
        );
        // A client that uploads from a pipe does not know the size, and sends 0.
        let wanted = ask("backup/a", "10.1.2.3", &[("tsize", "0")]).ok().unwrap();
        assert_eq!(wanted.declared, None);
    }
}

//! Upload rules: which uploads are accepted, and with which options. Pure.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use tftp_core::packet::{self, ErrorCode, Mode, Request};
use tftp_core::path::FilePath;
use tftp_core::refusal::Refusal;
use tftp_core::upload::UploadParams;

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

/// A write request that the rules allow.
pub struct WriteRequest {
    /// The name under which the file is stored.
    pub path: FilePath,
    /// Whether the client sends netascii instead of octets.
    pub netascii: bool,
    /// Whether the upload may replace a file.
    pub overwrite: bool,
    /// See [`UploadRule::leader_only`].
    pub leader_only: bool,
    /// The size that the client declared (RFC 2349). `None` for netascii, where the stored size differs.
    pub declared: Option<u64>,
    /// The negotiated options, and the size limit.
    pub terms: UploadParams,
    /// The encoded OACK packet; empty if no options were negotiated.
    pub oack: Vec<u8>,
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

    /// Validates a write request of `client` for `name` and negotiates its options. Does not check the existing files.
    pub fn check(
        &self,
        request: &Request,
        name: &str,
        client: IpAddr,
        (block_size_max, window_size_max): (u16, u16),
    ) -> Result<WriteRequest, Refusal> {
        let refused = |code, message: &str, result| Err(Refusal::new(code, message, result));
        if self.rules.is_empty() {
            // Use error code 2 (access violation), because U-Boot retries forever after any code but 1 and 2.
            let message = "this server does not accept uploads";
            return refused(ErrorCode::AccessViolation, message, "write_refused");
        }
        let netascii = match &request.mode {
            Mode::Octet => false,
            Mode::Netascii => true,
            Mode::Mail | Mode::Unknown(_) => {
                let message = "mode not supported: use octet or netascii";
                return refused(ErrorCode::IllegalOperation, message, "bad_mode");
            }
        };
        let (path, rule) = match self.permit(name, client) {
            Ok(permitted) => permitted,
            Err(why) => return refused(ErrorCode::AccessViolation, &why, "write_refused"),
        };
        let announced = packet::transfer_size(&request.options);
        if announced > self.bytes_max {
            let message = format!(
                "the file is too large: the upload limit is {} bytes",
                self.bytes_max
            );
            return refused(ErrorCode::DiskFull, &message, "too_large");
        }
        let limits = packet::Limits {
            block_size_max,
            window_size_max: window_size_max.min(WINDOW_SIZE_MAX),
            file_len: announced,
        };
        let agreed = packet::negotiate(&request.options, &limits);
        Ok(WriteRequest {
            path,
            netascii,
            overwrite: rule.overwrite,
            leader_only: rule.leader_only,
            declared: (announced > 0 && !netascii).then_some(announced),
            terms: UploadParams {
                block_size: agreed.block_size,
                window_size: agreed.window_size,
                timeout: agreed.timeout.map(|seconds| Duration::from_secs(seconds.into())),
                has_oack: agreed.oack.is_some(),
                bytes_max: self.bytes_max,
            },
            oack: agreed.oack.unwrap_or_default(),
        })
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

    fn ask(name: &str, client: &str, options: &[(&str, &str)]) -> Result<WriteRequest, Refusal> {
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
        uploads.check(&request, name, client.parse().unwrap(), (65_464, 64))
    }

    #[track_caller]
    fn refused(result: Result<WriteRequest, Refusal>) -> ErrorCode {
        result.err().expect("it is refused").code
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
        assert_eq!(wanted.terms.window_size, WINDOW_SIZE_MAX);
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

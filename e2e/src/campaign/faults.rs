//! The one list of faults: where each applies, and which members it leaves sound.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use clap::ValueEnum;
use operator_api::ServiceKind;

/// Where a campaign runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Deployment {
    /// Emulated machines.
    Machines,
    /// Pods on Kubernetes.
    Pods,
}

/// What happens to one member, the victim, or to the whole group. No fault is an order to remove data or to open access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Fault {
    /// The victim loses power.
    Power,
    /// The victim gets SIGTERM, and is restarted.
    Stop,
    /// The victim gets SIGSTOP.
    Pause,
    /// The leader transfers leadership.
    Transfer,
    /// All members are killed at once, and restart.
    RestartAll,
    /// All members but the victim lose power.
    Alone,
    /// All members lose power, and only the victim returns.
    Blackout,
    /// The victim's machine never returns. In the end, an empty one replaces it.
    Gone,
    /// The victim's process is paused for nine tenths of the time.
    StarvedCpu,
    /// The victim's wall clock is two hours off, and it is asked to lead.
    WrongClock,

    /// The victim's cable to the other members is pulled.
    PeerCable,
    /// Its cable to the clients is pulled.
    ClientCable,
    /// Its firewall drops TCP to the peer port.
    PeerPortBlocked,
    /// Its firewall drops everything from one other member.
    LinkBlocked,
    /// Its firewall drops TFTP requests.
    ClientPortBlocked,
    /// Its link to the other members has a round trip of 300 ms.
    SlowLink,
    /// Its link to the other members loses the packets over 1,400 bytes that it sends, and maybe those to it.
    SmallMtu,

    /// The victim's disk is full.
    FullDisk,
    /// Each flush of its disk takes 450 ms.
    SlowDisk,
    /// Its disk hangs.
    StalledDisk,
    /// The disks of all other members hang.
    StalledQuorum,
    /// It restarts with an empty data directory.
    LostDisk,
    /// It is reinstalled: it has no data, and its source's directory holds only `lost+found`.
    Reinstall,
    /// It restarts from an earlier image of its disk.
    OldDisk,
    /// It restarts with a copy of another member's disk.
    Clone,
    /// It restarts with a flipped bit in one of its files.
    FlippedBit,
    /// It restarts with a truncated file.
    TruncatedFile,
    /// It restarts without one of its files.
    DeletedFile,
    /// It restarts with a directory in a file's place, since permissions do not stop root.
    UnreadableFile,
    /// All members restart from earlier images of their disks.
    RollbackAll,

    /// The victim restarts without the file of users or tokens.
    MissingFile,
    /// It restarts with a configuration that lacks the access rules and the source.
    OmittedOptions,
    /// It restarts with another secret.
    WrongSecret,
    /// An option is changed in its configuration file only.
    EditedFile,
    /// An option is edited in all files, and the members reload.
    EditFiles,
    /// An administrator applies a file with one unrelated option.
    ApplyOneOption,
    /// An administrator applies a member's whole file, and rolls that back.
    ApplyAndRollBack,
    /// The edge cache runs an earlier release.
    OlderCache,

    /// The group is restored from a new backup, on machines whose files lack the access rules and the source.
    Restore,
    /// All disks are lost, and machines whose files lack the rules restore the group from its continuous backup.
    Replay,
    /// The archive of the continuous backup is unmounted.
    ArchiveAway,
    /// A spare machine restores a copy of the archive while the group runs.
    Drill,

    /// The resource has a typo.
    Typo,
    /// The Secret with the admin token is deleted.
    DeletedAdminToken,
    /// The Secret with the clients' tokens is deleted.
    DeletedTokens,
    /// A user's Secret is deleted.
    DeletedUserSecret,
    /// The victim's pod is deleted.
    DeletedPod,
    /// The operator restarts.
    OperatorRestart,
    /// All members but the victim are cut off.
    LostQuorum,
    /// The victim's node is drained.
    Drain,
    /// All pods are deleted, and no node takes new ones.
    NoPods,
}

/// What a fault does to the quorum. Slowness and wrong clocks do nothing to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Harmless,
    /// The victim may be of no use, but its disk is intact.
    VictimAway,
    /// The victim has forgotten what it promised.
    VictimForgets,
    /// The other members may be of no use.
    OthersAway,
    /// No quorum is left.
    Outage,
    /// All members start again with their disks.
    Restarts,
    /// All members start again from an earlier state.
    Rewinds,
}

impl Fault {
    /// The faults that damage one file.
    pub const DAMAGES: [Self; 4] = [
        Self::FlippedBit,
        Self::TruncatedFile,
        Self::DeletedFile,
        Self::UnreadableFile,
    ];

    /// Whether the fault can hit a group of this service in this deployment.
    #[must_use]
    pub fn applies(self, deployment: Deployment, service: ServiceKind) -> bool {
        match self {
            Self::Power | Self::PeerCable => true,
            _ if (self >= Self::Typo) != (deployment == Deployment::Pods) => false,
            Self::ClientPortBlocked => service == ServiceKind::Tftp,
            Self::OlderCache => service != ServiceKind::Adc,
            _ => true,
        }
    }

    /// Whether the fault may stay for several rounds.
    #[must_use]
    pub const fn may_last(self) -> bool {
        use Fault::*;
        matches!(
            self,
            Gone | StarvedCpu | WrongClock | SlowLink | SmallMtu | SlowDisk | OlderCache | Drill
        )
    }

    /// Whether the verdict may keep a finding after the repair, such as a difference between files and group.
    pub(super) fn leaves_findings(self) -> bool {
        use Fault::*;
        self.effect() == Effect::Rewinds
            || matches!(self, Reinstall | EditFiles | ApplyOneOption | ApplyAndRollBack)
    }

    /// Whether the victim is still away when its agent starts again with new data.
    pub(super) const fn outlives_restore(self) -> bool {
        use Fault::*;
        matches!(
            self,
            Gone | PeerCable | ClientCable | PeerPortBlocked | LinkBlocked | SmallMtu | FullDisk
        )
    }

    pub(super) const fn effect(self) -> Effect {
        use Fault::*;
        match self {
            Stop | Transfer | StarvedCpu | WrongClock | SlowLink | SlowDisk | EditedFile | EditFiles
            | ApplyOneOption | ApplyAndRollBack | OlderCache | ArchiveAway | Drill | Typo
            | DeletedAdminToken | DeletedTokens | DeletedUserSecret | OperatorRestart => Effect::Harmless,
            Power | Pause | Gone | PeerCable | ClientCable | PeerPortBlocked | LinkBlocked
            | ClientPortBlocked | SmallMtu | FullDisk | StalledDisk | MissingFile | OmittedOptions
            | WrongSecret | DeletedPod | Drain => Effect::VictimAway,
            LostDisk | Reinstall | OldDisk | Clone | FlippedBit | TruncatedFile | DeletedFile
            | UnreadableFile => Effect::VictimForgets,
            StalledQuorum => Effect::OthersAway,
            Alone | Blackout | LostQuorum | NoPods => Effect::Outage,
            RestartAll => Effect::Restarts,
            RollbackAll | Restore | Replay => Effect::Rewinds,
        }
    }

    /// Causes one of [`Self::DAMAGES`] in a file that is not empty: at the first `-item`, or else near its start.
    pub fn damage(self, path: &Path) -> std::io::Result<()> {
        let bytes = fs::read(path)?;
        let item = bytes.windows(5).position(|found| found == b"-item");
        let at = item.unwrap_or(bytes.len().min(40) / 2);
        let file = fs::File::options().write(true).open(path)?;
        match self {
            Self::FlippedBit => file.write_all_at(&[bytes[at] ^ 1], at as u64),
            Self::TruncatedFile => file.set_len(at as u64),
            Self::DeletedFile => fs::remove_file(path),
            Self::UnreadableFile => fs::remove_file(path).and_then(|()| fs::create_dir(path)),
            _ => Err(std::io::Error::other(format!("{self:?} damages no file"))),
        }
    }
}

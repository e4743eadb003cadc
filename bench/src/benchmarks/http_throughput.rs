//! Benchmark: HTTP download throughput of a large file, compared with nginx in the same run.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use e2e::Setup;
use e2e::clock::{DEADLINE, eventually, now};
use e2e::data::{MIB, random_bytes};
use e2e::ports::free_run;
use e2e::process::{Process, cpu_time};
use rustix::process::Signal;

use crate::cgroup::Cgroup;
use crate::members::{DEPLOYED, Members};
use crate::page::ResultWriter;
use crate::results::{Layout, OURS, Results};
use crate::throughput::Throughput;

/// Downloads a file with one client and with many at once.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Size of the file in MiB.
    #[arg(long, default_value_t = 1024)]
    size: usize,
    /// Numbers of clients that download at once.
    #[arg(long, value_delimiter = ',', default_value = "1,50")]
    clients: Vec<usize>,
    /// Number of runs per case; the median is reported.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Path of the `nginx` binary.
    #[arg(long)]
    reference: PathBuf,
    #[command(flatten)]
    writer: ResultWriter,
}

/// A running nginx, with its defaults and `sendfile`. Dropping it stops it.
struct Nginx {
    port: u16,
    cgroup: Cgroup,
    process: Process,
}

impl Nginx {
    fn start(program: &Path, root: &Path) -> anyhow::Result<Self> {
        let port = free_run(1)?;
        let configuration = root.join("nginx.conf");
        let root = root.display();
        let text = format!(
            "daemon off; worker_processes auto; pid {root}/pid; error_log {root}/errors;\n\
             events {{ worker_connections 1024; }}\n\
             http {{ sendfile on; tcp_nopush on; access_log off; client_body_temp_path {root}/1; proxy_temp_path {root}/2;\n\
             fastcgi_temp_path {root}/3; uwsgi_temp_path {root}/4; scgi_temp_path {root}/5;\n\
             server {{ listen 127.0.0.1:{port}; root {root}; }} }}\n"
        );
        fs::write(&configuration, text).context("writing nginx's configuration")?;
        let cgroup = Cgroup::open()?;
        let mut command = cgroup.command(program);
        command.arg("-e").arg(configuration.with_file_name("errors"));
        command.arg("-c").arg(&configuration);
        let process = Process::start("nginx", command, configuration.with_extension("output"))?;
        Ok(Self {
            port,
            cgroup,
            process,
        })
    }
}

impl Drop for Nginx {
    /// Stops nginx gracefully, because its workers would survive a SIGKILL of the master process.
    fn drop(&mut self) {
        self.process.signal(Signal::TERM).ok();
        self.process.wait(DEADLINE).ok();
    }
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let place = tempfile::tempdir().context("creating a directory")?;
    // nginx's workers run as another user.
    fs::set_permissions(place.path(), fs::Permissions::from_mode(0o755)).context("opening the directory")?;
    let content = random_bytes(1, arguments.size * MIB);
    fs::write(place.path().join("image"), &content).context("writing the file")?;
    // Neither server is limited in CPUs. One member is compared with one nginx.
    let port = free_run(1)?;
    let options = serde_json::json!({"http": {"listen": format!("127.0.0.1:{port}")}});
    let group = Members::start(&Setup::tftp().members(1).options(options))?;
    group.put("image", &content)?;
    drop(content);
    let nginx = Nginx::start(&arguments.reference, place.path())?;
    let member = group.pids()[0];
    let megabytes = arguments.size * MIB;
    let mut results = Results::new(Layout::Grid, DEPLOYED);
    for clients in arguments.clients {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..arguments.rounds {
            ours.push(measure(port, clients, megabytes, || cpu_time(member))?);
            theirs.push(measure(nginx.port, clients, megabytes, || {
                nginx.cgroup.cpu_time()
            })?);
        }
        let case = format!("{clients} x curl, {} MiB", arguments.size);
        Throughput::median(&ours).record(results.of(OURS, &case));
        Throughput::median(&theirs).record(results.of("nginx", &case));
    }
    arguments.writer.save("http-throughput", results)
}

fn measure(
    port: u16,
    clients: usize,
    bytes: usize,
    used: impl Fn() -> anyhow::Result<Duration>,
) -> anyhow::Result<Throughput> {
    let url = format!("http://127.0.0.1:{port}/image");
    eventually("the server responds", DEADLINE, || {
        let answered = Command::new("curl")
            .args(["-sSfI", "-o", "/dev/null", &url])
            .status()?;
        ensure!(answered.success(), "curl: {answered}");
        Ok(())
    })?;
    let (before, started) = (used()?, now());
    let downloads = (0..clients).map(|_| {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "-o", "/dev/null", "-w", "%{size_download}", &url]);
        curl.stdout(std::process::Stdio::piped())
            .spawn()
            .context("starting curl")
    });
    for download in downloads.collect::<anyhow::Result<Vec<_>>>()? {
        let output = download.wait_with_output().context("waiting for curl")?;
        let size = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(
            size == bytes.to_string(),
            "curl got {size} bytes: {}",
            output.status
        );
    }
    let (took, used) = (started.elapsed(), used()?.saturating_sub(before));
    Ok(Throughput::new(bytes * clients, took, used))
}

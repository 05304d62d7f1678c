//! A cluster and its workload as processes of one machine: the host, or a QEMU guest. Several QEMU machines
//! cannot form a cluster under `-icount`, because each skips its own idle time.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use chaosrun_artifact as artifact;
use chaosrun_artifact::guest::workload;
use chaosrun_artifact::{ArtifactProgress, ArtifactStore};
use chaosrun_language::plan::CompiledPlan;
use chaosrun_language::plan::model::GuestSource;
use chaosrun_testkit::{bench, guest, packages};
use rustix::process::{Pid, Signal, kill_process};

use crate::{MEASURED_SECONDS, WARM_UP_SECONDS, cpu_seconds};

/// A backend counts as hung if it prints nothing for this long.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Prepares `root`, in a guest or in new namespaces.
const MOUNTS: &str = "root/busybox ip link set lo up; mount -t proc proc root/proc; \
    mount --rbind /dev root/dev; mount -t tmpfs shm root/dev/shm; mount -t tmpfs tmp root/tmp";

/// A directory whose `root` holds the servers and the workload.
pub struct LoopbackCluster {
    dir: tempfile::TempDir,
    command: String,
}

impl LoopbackCluster {
    pub fn new(
        name: &str,
        CompiledPlan { plan, .. }: &CompiledPlan,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let store = ArtifactStore::open(ArtifactProgress::Silent)?;
        let dir = tempfile::tempdir()?;
        let root = dir.path().join("root");
        let mut files = vec![
            ("busybox", fs::read(packages::busybox())?),
            ("loopback.sh", include_bytes!("loopback.sh").into()),
            // PostgreSQL refuses to run as root.
            ("etc/passwd", "server:x:1000:1000::/tmp:/bin/sh\n".into()),
            ("etc/hosts", "127.0.0.1 localhost\n".into()),
        ];
        for guest in plan.guests.values() {
            match &guest.program {
                GuestSource::Packages {
                    packages: names, ..
                } => {
                    let tree = artifact::packages::tree(&store, names)?;
                    packages::run(Command::new("cp").arg("-a").arg(tree.path).arg(&root));
                }
                GuestSource::Workload { spec } => {
                    let config = serde_json::to_string(spec)?.replace("\"10.1.", "\"127.1.");
                    files.push(("workload.json", config.into()));
                    files.push((
                        "workload",
                        workload::obtain(&store, workload::ClientBuild::of(spec), plan.model)?,
                    ));
                }
                _ => return Err("only packages and workloads can run on loopback".into()),
            }
        }
        for directory in ["dev", "etc", "proc", "tmp"] {
            fs::create_dir_all(root.join(directory))?;
        }
        for (name, content) in files {
            fs::write(root.join(name), content)?;
            fs::set_permissions(root.join(name), fs::Permissions::from_mode(0o755))?;
        }
        let command = format!("/loopback.sh {name} {WARM_UP_SECONDS} {MEASURED_SECONDS}");
        Ok(Self { dir, command })
    }

    /// Runs on one CPU of the host. The PID namespace ends the servers.
    pub fn native(&self) -> Option<f64> {
        // SAFETY: the call has no preconditions.
        let cpu = unsafe { libc::sched_getcpu() };
        let script = format!(
            "{MOUNTS}; env -i taskset -c {cpu} unshare --map-user=1000 --map-group=1000 --root=root {}",
            self.command
        );
        let namespaces = [
            "--map-root-user",
            "--mount",
            "--net",
            "--ipc",
            "--pid",
            "--kill-child",
        ];
        self.measure(
            Command::new("unshare")
                .args(namespaces)
                .args(["sh", "-ec", &script]),
        )
    }

    pub fn qemu(&self) -> Option<f64> {
        let mut initrd = guest::busybox_root(&format!(
            "mkdir /dev/shm; {MOUNTS}; chroot root /busybox su server -c '{}'",
            self.command
        ));
        initrd
            .tree(self.dir.path())
            .expect("add the cluster to the initrd");
        for (name, content) in [
            ("kernel", guest::debian()),
            ("initrd", &guest::pack(&initrd)),
        ] {
            fs::write(self.dir.path().join(name), content).expect("write a temporary file");
        }
        self.measure(bench::qemu(2560, true, "init_on_alloc=0 psi=0").args(bench::ICOUNT))
    }

    /// The operations per CPU second between the two counts that `command` prints, if the cluster
    /// was healthy.
    fn measure(&self, command: &mut Command) -> Option<f64> {
        let (mut samples, mut output, mut is_healthy) = (Vec::new(), String::new(), false);
        bench::follow(command.current_dir(&self.dir), TIMEOUT, |pid, line| {
            if let Some(count) = line.trim_end().strip_prefix("[operations] ") {
                samples.push((count.parse::<f64>().expect("a count"), cpu_seconds(pid)));
            } else if line.trim_end() == "[healthy]" {
                is_healthy = true;
                // QEMU often hangs when its guest reboots.
                let pid = Pid::from_raw(pid as i32).expect("a process ID");
                kill_process(pid, Signal::KILL).expect("kill the cluster");
            }
            output.extend([line, "\n"]);
        });
        match samples[..] {
            [from, to] if is_healthy && to.0 > from.0 && to.1 > from.1 => {
                Some((to.0 - from.0) / (to.1 - from.1))
            }
            _ => {
                eprintln!(
                    "{} is missing, or its cluster was unhealthy\n{output}",
                    command.get_program().display()
                );
                None
            }
        }
    }
}

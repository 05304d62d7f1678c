//! A `nats-server` process on loopback. The variable `NATS_SERVER` selects another binary.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

pub const JETSTREAM: &str = "jetstream { store_dir: store }\n";

pub struct NatsProcess {
    pub child: Child,
    pub port: u16,
    pub dir: TempDir,
}

impl NatsProcess {
    pub fn start(config: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("config"), config).unwrap();
        let mut server = Self {
            child: Self::spawn(dir.path()),
            port: 0,
            dir,
        };
        server.wait_for_port();
        server
    }

    pub fn spawn(dir: &Path) -> Child {
        // Debian installs it outside an ordinary user's PATH.
        Command::new(std::env::var_os("NATS_SERVER").unwrap_or("nats-server".into()))
            .env(
                "PATH",
                std::env::var("PATH").unwrap_or_default() + ":/usr/sbin",
            )
            .args("-c config -a 127.0.0.1 -p -1 --ports_file_dir .".split(' '))
            .current_dir(dir)
            .stdout(Stdio::null())
            .stderr(fs::File::create(dir.join("log")).unwrap())
            .spawn()
            .expect("nats-server must be installed")
    }

    pub fn wait_for_port(&mut self) {
        let read = |name: &str| fs::read_to_string(self.dir.path().join(name)).unwrap_or_default();
        for _ in 0..6000 {
            let ports = read(&format!("nats-server_{}.ports", self.child.id()));
            if let Some((port, _)) = ports
                .split_once("127.0.0.1:")
                .and_then(|(_, rest)| rest.split_once('"'))
            {
                self.port = port.parse().unwrap();
                return;
            }
            if self.child.try_wait().unwrap().is_some() {
                break;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        panic!("nats-server did not start: {}", read("log"));
    }

    pub fn url(&self) -> String {
        format!("nats://127.0.0.1:{}", self.port)
    }

    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for NatsProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

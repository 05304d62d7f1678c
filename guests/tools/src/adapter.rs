//! `chaosrun-guest adapter`: serves a workload's adapter over TCP, with one process for each connection.
//!
//! A connection starts with the line `WORKER SERVER`. Each further line goes to the process, which answers
//! with one line.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;

use chaosrun_sdk::serde_json::{self, Value};

/// The current process of each worker and server.
static PROCESSES: Mutex<BTreeMap<String, Child>> = Mutex::new(BTreeMap::new());

/// Ends the service, which fails its `exit` property.
fn exit(why: &str) -> ! {
    eprintln!("{why}");
    std::process::exit(1)
}

pub fn serve(port: u16, program: &str, args: &[&str]) -> ! {
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))
        .unwrap_or_else(|error| exit(&format!("cannot listen on port {port}: {error}")));
    std::thread::scope(|scope| {
        loop {
            if let Ok((socket, _)) = listener.accept() {
                // A broken connection is normal under faults.
                scope.spawn(move || relay(&socket, Command::new(program).args(args)));
            }
        }
    })
}

fn relay(mut socket: &TcpStream, command: &mut Command) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let mut requests = BufReader::new(socket);
    let Some(greeting) = read_line(&mut requests) else {
        return Ok(());
    };
    let Some((_, server)) = greeting.trim().split_once(' ') else {
        return Ok(());
    };
    let mut processes = PROCESSES.lock().expect("no thread panics");
    if let Some(mut old) = processes.remove(&greeting) {
        // It may be stuck, and hold a lock that its successor needs.
        old.kill()?;
        old.wait()?;
    }
    command
        .arg(server)
        .env("PYTHONUNBUFFERED", "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut child = (command.spawn())
        .unwrap_or_else(|error| exit(&format!("cannot start the adapter: {error}")));
    let (mut input, output) = child
        .stdin
        .take()
        .zip(child.stdout.take())
        .expect("both are piped");
    let (pid, mut replies) = (child.id(), BufReader::new(output));
    processes.insert(greeting.clone(), child);
    drop(processes);
    while let Some(request) = read_line(&mut requests) {
        let sent = input.write_all(request.as_bytes());
        let Some(reply) = sent.ok().and_then(|()| read_line(&mut replies)) else {
            let mut processes = PROCESSES.lock().expect("no thread panics");
            if let Some(child) = processes
                .get_mut(&greeting)
                .filter(|child| child.id() == pid)
            {
                exit(&format!(
                    "the adapter ended ({}) without answering {}",
                    child.wait()?,
                    request.trim()
                ));
            }
            break;
        };
        if !is_reply(&reply) {
            exit(&format!(
                "the adapter printed {:.200}, but a reply must be a JSON object whose `type` is `ok`, \
                 `fail` or `info`; write logs to standard error",
                reply.trim()
            ));
        }
        socket.write_all(reply.as_bytes())?;
    }
    Ok(())
}

/// Reads a whole line, with its newline. A line that was cut off does not count.
fn read_line(input: &mut impl BufRead) -> Option<String> {
    let mut line = Vec::new();
    input.read_until(b'\n', &mut line).ok()?;
    let line = String::from_utf8_lossy(&line);
    line.ends_with('\n')
        .then(|| line.trim_start_matches('\u{feff}').to_owned())
}

fn is_reply(line: &str) -> bool {
    serde_json::from_str::<Value>(line)
        .is_ok_and(|reply| matches!(reply["type"].as_str(), Some("ok" | "fail" | "info")))
}

//! Configuration of the network interfaces, the default route and `/etc/hosts`.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;
use std::path::Path;

use chaosrun_protocol::node::{Host, Nic, NodeConfig};
use socket2::{Domain, Socket, Type};

use crate::dns;
use crate::{report, sys};

/// How long to wait for the driver to create an interface.
const INTERFACE_TIMEOUT_MS: u64 = 5_000;

/// Brings up the loopback and all other interfaces, and writes `/etc/hosts`.
pub fn bring_up(config: &NodeConfig, discovers_services: bool) {
    report::attempt(
        "bring up the loopback interface",
        sys::configure_interface("lo", Ipv4Addr::LOCALHOST, mask(8), None),
    );
    for (index, nic) in config.nics.iter().enumerate() {
        let name = report::attempt(
            format_args!("bring up the interface {}", nic.mac),
            bring_up_nic(nic),
        );
        if let Some(name) = name.filter(|_| index == 0 && !nic.address.is_link_local()) {
            let added = add_default_route(&name, gateway(nic, &config.hosts));
            report::attempt("add the default route", added);
        }
    }
    let is_in_dns = discovers_services && dns::is_used();
    // Docker lists only a container's own name and its `extra_hosts`.
    let is_peer = |host: &Host| {
        config.nics.iter().any(|nic| {
            let mask = mask(nic.prefix_len);
            nic.address != host.address && nic.address & mask == host.address & mask
        })
    };
    let is_shared = |host: &Host| {
        config
            .hosts
            .iter()
            .any(|it| it.name == host.name && is_peer(it))
    };
    let hosts = config
        .hosts
        .iter()
        .filter(|host| !is_in_dns || !is_shared(host));
    let sources = if discovers_services {
        "files dns"
    } else {
        "files"
    };
    report::attempt(
        "write /etc/hosts",
        write_hosts(&Vec::from_iter(hosts.cloned()), sources),
    );
}

/// The new address for each old one.
pub struct AddressMoves(BTreeMap<Ipv4Addr, Ipv4Addr>);

impl AddressMoves {
    pub fn parse(pairs: &[String]) -> Self {
        let parse = |[old, new]: &[String; 2]| Some((old.parse().ok()?, new.parse().ok()?));
        Self(pairs.as_chunks().0.iter().filter_map(parse).collect())
    }

    pub fn target_of(&self, address: Ipv4Addr) -> Ipv4Addr {
        self.0.get(&address).copied().unwrap_or(address)
    }

    /// Changes the node's own interfaces, and `/etc/hosts`.
    pub fn apply(&self, nics: &mut [Nic]) -> io::Result<()> {
        for (index, nic) in nics.iter_mut().enumerate() {
            if self.target_of(nic.address) != nic.address {
                nic.address = self.target_of(nic.address);
                let name = bring_up_nic(nic)?;
                if index == 0 {
                    // The route has gone with the old address.
                    add_default_route(&name, gateway(nic, &[]))?;
                }
            }
        }
        let move_line = |line: &str| match line.split_once(' ') {
            Some((first, names)) if let Ok(address) = first.parse() => {
                format!("{} {names}\n", self.target_of(address))
            }
            _ => format!("{line}\n"),
        };
        let lines = String::from_iter(fs::read_to_string("/etc/hosts")?.lines().map(move_line));
        // A resolver must never see half of the file.
        fs::write("/etc/hosts.new", lines)?;
        fs::rename("/etc/hosts.new", "/etc/hosts")
    }
}

/// Configures an interface and returns its name.
fn bring_up_nic(nic: &Nic) -> io::Result<String> {
    let name = sys::wait_for(INTERFACE_TIMEOUT_MS, || interface_with(&nic.mac))
        .ok_or_else(|| io::Error::other("no interface has this MAC address"))?;
    sys::configure_interface(&name, nic.address, mask(nic.prefix_len), nic.mtu)?;
    Ok(name)
}

/// The default gateway: the highest address in the subnet that no node has, if there is one.
///
/// Nothing answers at that address. Without a gateway, the node would send ARP requests for
/// addresses of other networks, and a neighbor that is also on such a network would answer.
/// Multicast and broadcast bypass the gateway.
fn gateway(nic: &Nic, hosts: &[Host]) -> Option<Ipv4Addr> {
    let mask = mask(nic.prefix_len).to_bits();
    let network = nic.address.to_bits() & mask;
    let mut addresses = (network.checked_add(1)?..network | !mask).map(Ipv4Addr::from_bits);
    addresses.rfind(|free| *free != nic.address && hosts.iter().all(|host| host.address != *free))
}

/// Adds the default route. Without it, multicast and broadcast fail unless a program names an
/// interface.
fn add_default_route(interface: &str, gateway: Option<Ipv4Addr>) -> io::Result<()> {
    let (socket, name) = (
        Socket::new(Domain::IPV4, Type::DGRAM, None)?,
        CString::new(interface)?,
    );
    // SAFETY: all zeros are a valid `rtentry`.
    let mut route: libc::rtentry = unsafe { std::mem::zeroed() };
    route.rt_dst = sys::socket_address(Ipv4Addr::UNSPECIFIED);
    route.rt_genmask = route.rt_dst;
    route.rt_dev = name.as_ptr().cast_mut();
    route.rt_flags = libc::RTF_UP;
    if let Some(gateway) = gateway {
        route.rt_gateway = sys::socket_address(gateway);
        route.rt_flags |= libc::RTF_GATEWAY;
    }
    // SAFETY: the request reads the route and the name, which outlive the call.
    match unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCADDRT as _, &raw const route) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// The name of the interface with this MAC address.
fn interface_with(mac: &str) -> Option<String> {
    fs::read_dir("/sys/class/net")
        .ok()?
        .flatten()
        .find(|interface| {
            fs::read_to_string(interface.path().join("address"))
                .is_ok_and(|address| address.trim().eq_ignore_ascii_case(mac))
        })?
        .file_name()
        .into_string()
        .ok()
}

fn mask(prefix_len: u8) -> Ipv4Addr {
    let bits = u32::MAX.checked_shl(32 - u32::from(prefix_len.min(32)));
    Ipv4Addr::from_bits(bits.unwrap_or(0))
}

/// Appends the hosts to `/etc/hosts`, and selects the `sources` of names unless the guest has its own
/// `nsswitch.conf`.
fn write_hosts(hosts: &[Host], sources: &str) -> io::Result<()> {
    fs::create_dir_all("/etc")?;
    let before = fs::read_to_string("/etc/hosts").ok();
    let lines = host_lines(hosts, before.is_none());
    // A persistent root already has the lines from an earlier boot.
    if !before.is_some_and(|before| before.ends_with(&lines)) {
        let mut file = OpenOptions::new()
            .create(true)
            .append(true)
            .open("/etc/hosts")?;
        file.write_all(lines.as_bytes())?;
    }
    if !Path::new("/etc/nsswitch.conf").exists() {
        fs::write("/etc/nsswitch.conf", format!("hosts: {sources}\n"))?;
    }
    // Return all addresses of a host, as Debian does by default.
    if !Path::new("/etc/host.conf").exists() {
        fs::write("/etc/host.conf", "multi on\n")?;
    }
    Ok(())
}

fn host_lines(hosts: &[Host], is_new: bool) -> String {
    let mut lines = String::from(if is_new {
        "127.0.0.1 localhost\n"
    } else {
        "\n"
    });
    for host in hosts {
        lines.push_str(&format!("{} {}\n", host.address, host.name));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masks_follow_the_length_of_the_prefix() {
        assert_eq!(mask(16), Ipv4Addr::new(255, 255, 0, 0));
        assert_eq!(mask(32), Ipv4Addr::new(255, 255, 255, 255));
        assert_eq!(mask(0), Ipv4Addr::new(0, 0, 0, 0));
        assert_eq!(mask(200), Ipv4Addr::new(255, 255, 255, 255));
    }

    #[test]
    fn the_gateway_is_an_unused_address_of_the_subnet() {
        let address = |last| Ipv4Addr::new(10, 0, 0, last);
        let hosts = [2, 254].map(|last| Host {
            name: String::new(),
            address: address(last),
        });
        let of = |prefix_len| {
            let nic = Nic {
                mac: String::new(),
                address: address(1),
                prefix_len,
                mtu: None,
            };
            gateway(&nic, &hosts)
        };
        assert_eq!([24, 30, 32].map(of), [Some(address(253)), None, None]);
    }

    #[test]
    fn hosts_are_appended() {
        let hosts = [Host {
            name: "n2".into(),
            address: Ipv4Addr::new(10, 1, 0, 2),
        }];
        assert_eq!(
            host_lines(&hosts, true),
            "127.0.0.1 localhost\n10.1.0.2 n2\n"
        );
        assert_eq!(host_lines(&hosts, false), "\n10.1.0.2 n2\n");
    }
}

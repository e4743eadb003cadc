//! ProxyDHCP messages (PXE 2.1 §2.2, RFC 4578, UEFI §24.7). Pure.
//!
//! A proxy tells network boot clients where to boot from, and leaves addresses to the site's DHCP server. It keeps no
//! state, so any member can answer any step.

use std::net::{Ipv4Addr, SocketAddrV4};

use dhcproto::Encodable as _;
use dhcproto::v4::{DhcpOption, HType, Message, MessageType, Opcode, OptionCode, UnknownOption, borrowed};
use tftp_boot::{Identity, Mac, Platform};
use uuid::Uuid;

/// The port of DHCP servers and relays (RFC 2131 §4.1).
pub(crate) const SERVER_PORT: u16 = 67;
/// The port at which a client with an address asks the proxy directly (PXE 2.1 §2.2.4).
pub(crate) const PROXY_PORT: u16 = 4011;
const CLIENT_PORT: u16 = 68;
/// Relays may drop shorter messages (RFC 1542 §2.1).
const MESSAGE_BYTES_MIN: usize = 300;

/// Option 43 for a BIOS: skip boot server discovery, and load `file` (PXE 2.1, table 2-1).
const LOAD_FILE: &[u8] = b"\x06\x01\x08\xff";
/// Option 43 for a Raspberry Pi, which looks for this menu item. The model 3B needs the three spaces.
const PI_MENU: &[u8] = b"\x06\x01\x03\x0a\x04\x00PXE\x09\x17\x00\x00\x14Raspberry Pi Boot   \xff";
/// The MAC address prefixes of Raspberry Pis, which otherwise look like a BIOS.
const PI_PREFIXES: [[u8; 3]; 6] = [
    [0xb8, 0x27, 0xeb],
    [0xdc, 0xa6, 0x32],
    [0xe4, 0x5f, 0x01],
    [0x28, 0xcd, 0xc1],
    [0xd8, 0x3a, 0xdd],
    [0x2c, 0xcf, 0x67],
];
/// The option in which iPXE lists its features, and those that matter here (iPXE's `features.h`).
const IPXE_FEATURES: u8 = 175;
const FEATURE_HTTP: u8 = 0x13;
const FEATURE_BZIMAGE: u8 = 0x18;
const FEATURE_EFI: u8 = 0x24;
/// The option for the prefix of further boot files (RFC 5071 §5).
const PATH_PREFIX: u8 = 210;

/// The program that asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Client {
    /// Firmware that loads iPXE over TFTP. So does a card's own iPXE if it cannot start Linux.
    Pxe(Platform),
    /// UEFI firmware that loads iPXE over HTTP.
    Http(Platform),
    /// iPXE gets the script. It would loop if it got iPXE again.
    Ipxe {
        has_http: bool,
    },
    RaspberryPi,
    /// Firmware with this unknown value of option 93.
    Unsupported(u16),
}

/// Where clients reach the group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Server {
    pub(crate) address: Ipv4Addr,
    /// The port for plain HTTP, if the group has one.
    pub(crate) http_port: Option<u16>,
}

/// A network boot client's DISCOVER on [`SERVER_PORT`], or its REQUEST on [`PROXY_PORT`].
pub(crate) struct BootRequest<'a> {
    message: borrowed::Message<'a>,
    pub(crate) is_discover: bool,
    pub(crate) client: Client,
    pub(crate) identity: Identity,
}

impl<'a> BootRequest<'a> {
    /// Decodes a datagram that arrived at the local `port`. Returns `None` for all that a proxy must ignore.
    pub(crate) fn decode(bytes: &'a [u8], port: u16) -> Option<Self> {
        let message = borrowed::Message::new(bytes).ok()?;
        // `chaddr` panics if `hlen` points beyond the message.
        if message.opcode() != Opcode::BootRequest || message.htype() != HType::Eth || message.hlen() != 6 {
            return None;
        }
        let kind = MessageType::from(*option(&message, OptionCode::MessageType)?.first()?);
        let is_discover = match (port, kind) {
            (SERVER_PORT, MessageType::Discover) => true,
            (PROXY_PORT, MessageType::Request | MessageType::Inform) => false,
            _ => return None,
        };
        let mac = Mac(message.chaddr().try_into().ok()?);
        // The first byte is the identifier's type (RFC 4578 §2.3).
        let uuid = option(&message, OptionCode::ClientMachineIdentifier)
            .and_then(|id| Uuid::from_slice_le(id.get(1..)?).ok());
        Some(Self {
            client: client(&message, mac)?,
            message,
            is_discover,
            identity: Identity {
                mac,
                uuid,
                serial: None,
            },
        })
    }

    /// Whether a DHCP relay forwarded this from another network.
    pub(crate) fn is_relayed(&self) -> bool {
        !self.message.giaddr().is_unspecified()
    }

    /// Where the response goes, if the request came `from` there (RFC 2131 §4.1).
    pub(crate) fn destination(&self, from: SocketAddrV4) -> SocketAddrV4 {
        match (self.is_discover, self.is_relayed()) {
            (false, _) => from,
            (true, true) => SocketAddrV4::new(self.message.giaddr(), SERVER_PORT),
            (true, false) => SocketAddrV4::new(Ipv4Addr::BROADCAST, CLIENT_PORT),
        }
    }

    /// The group's file that this client is to load; `None` if it picks its own.
    pub(crate) const fn file(&self) -> Option<&'static str> {
        match self.client {
            Client::Pxe(platform) | Client::Http(platform) => Some(platform.loader()),
            Client::Ipxe { .. } => Some(tftp_boot::START),
            Client::RaspberryPi | Client::Unsupported(_) => None,
        }
    }

    /// Encodes the OFFER or ACK. The error tells the administrator why this client cannot boot.
    pub(crate) fn respond(&self, server: Server) -> Result<Vec<u8>, String> {
        let (address, file) = (server.address, self.file().unwrap_or_default());
        let http = server.http_port.map(|port| format!("http://{address}:{port}/"));
        let vendor = |options: &[u8]| Some(DhcpOption::VendorExtensions(options.to_vec()));
        let (file, extra) = match self.client {
            Client::Pxe(Platform::Bios) => (file.to_owned(), vendor(LOAD_FILE)),
            // Some UEFI firmware drops an offer with option 43. Without it, all ask again on the proxy's port.
            Client::Pxe(_) if self.is_discover => (String::new(), None),
            Client::Pxe(_) => (file.to_owned(), None),
            Client::Http(_) => {
                let http = http.ok_or("UEFI HTTP boot needs the option `http`, without TLS")?;
                (format!("{http}{file}"), None)
            }
            // iPXE does not retry its first script, and only TFTP survives a failover.
            Client::Ipxe { has_http } => {
                let root = http
                    .filter(|_| has_http)
                    .map(|http| format!("{http}{}", tftp_boot::ROOT));
                let prefix = root.map(|root| raw(PATH_PREFIX.into(), root.into_bytes()));
                (format!("tftp://{address}/{file}"), prefix)
            }
            Client::RaspberryPi => (String::new(), vendor(PI_MENU)),
            Client::Unsupported(code) => return Err(format!("client architecture {code} is not supported")),
        };
        let mut response = self.response(address);
        if !file.is_empty() {
            response.set_fname_str(&file);
        }
        if let Some(extra) = extra {
            response.opts_mut().insert(extra);
        }
        let mut bytes = response.to_vec().map_err(|error| error.to_string())?;
        bytes.resize(bytes.len().max(MESSAGE_BYTES_MIN), 0);
        Ok(bytes)
    }

    /// The part of a response that all clients get. `yiaddr` is 0, which marks it as a proxy's.
    fn response(&self, server: Ipv4Addr) -> Message {
        let (request, none) = (&self.message, Ipv4Addr::UNSPECIFIED);
        let (kind, flags, own) = match self.is_discover {
            // A relay cannot unicast an offer without an address.
            true => (MessageType::Offer, request.flags().set_broadcast(), none),
            false => (MessageType::Ack, request.flags(), request.ciaddr()),
        };
        let mut response = Message::new_with_id(
            request.xid(),
            own,
            none,
            server,
            request.giaddr(),
            request.chaddr(),
        );
        response.set_opcode(Opcode::BootReply).set_flags(flags);
        let class = match self.client {
            Client::Http(_) => "HTTPClient",
            _ => "PXEClient",
        };
        let options = response.opts_mut();
        options.insert(DhcpOption::MessageType(kind));
        options.insert(DhcpOption::ServerIdentifier(server));
        options.insert(DhcpOption::ClassIdentifier(class.into()));
        // A relay needs its own option back, unchanged (RFC 3046 §2.2).
        for code in [
            OptionCode::ClientMachineIdentifier,
            OptionCode::RelayAgentInformation,
        ] {
            if let Some(value) = option(request, code) {
                options.insert(raw(code, value));
            }
        }
        response
    }
}

fn client(message: &borrowed::Message<'_>, mac: Mac) -> Option<Client> {
    let class = option(message, OptionCode::ClassIdentifier)?;
    let is_http = class.starts_with(b"HTTPClient");
    if !is_http && !class.starts_with(b"PXEClient") {
        return None;
    }
    let architecture = option(message, OptionCode::ClientSystemArchitecture)?;
    let architecture = u16::from_be_bytes(*architecture.first_chunk()?);
    if option(message, OptionCode::UserClass).is_some_and(|class| class.ends_with(b"iPXE")) {
        let features = option(message, IPXE_FEATURES.into());
        let has = |feature: u8| {
            features.as_ref().is_none_or(|features| {
                borrowed::DhcpOptionIterator::new(features).any(|listed| u8::from(listed.code()) == feature)
            })
        };
        if has(FEATURE_BZIMAGE) || has(FEATURE_EFI) {
            return Some(Client::Ipxe {
                has_http: has(FEATURE_HTTP),
            });
        }
    }
    // The values are IANA's for option 93. RFC 4578 swaps 7 and 9, and x86-64 firmware uses both.
    let platform = match architecture {
        0 if PI_PREFIXES.iter().any(|prefix| mac.0.starts_with(prefix)) => return Some(Client::RaspberryPi),
        0 => Platform::Bios,
        6 | 15 => Platform::UefiX86,
        7 | 9 | 16 => Platform::UefiX64,
        10 | 18 => Platform::UefiArm32,
        11 | 19 => Platform::UefiArm64,
        other => return Some(Client::Unsupported(other)),
    };
    Some(if is_http {
        Client::Http(platform)
    } else {
        Client::Pxe(platform)
    })
}

/// Reads an option's bytes. The library's typed decoding stops at the first malformed option, which old ROMs send.
fn option(message: &borrowed::Message<'_>, code: OptionCode) -> Option<Vec<u8>> {
    let found = message.opts().find(|option| option.code() == code)?;
    Some(found.data().to_vec())
}

fn raw(code: OptionCode, value: Vec<u8>) -> DhcpOption {
    DhcpOption::Unknown(UnknownOption::new(code, value))
}

#[cfg(test)]
mod tests;

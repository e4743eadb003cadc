//! ProxyDHCP messages (PXE 2.1 §2.2, RFC 4578, UEFI §24.7). Pure.
//!
//! A proxy tells network boot clients where to boot from, and leaves addresses to the site's DHCP server. It keeps no
//! state, so any member can answer any step.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use dhcproto::Encodable as _;
use dhcproto::v4::{DhcpOption, HType, Message, MessageType, Opcode, OptionCode, UnknownOption, borrowed};
use uuid::Uuid;

use crate::boot::{Identity, Mac, Platform, web_address};

/// The port of DHCP servers and relays (RFC 2131 §4.1).
pub(crate) const SERVER_PORT: u16 = 67;
/// The port at which a client with an address asks the proxy directly (PXE 2.1 §2.2.4).
pub(crate) const PROXY_PORT: u16 = 4011;
const CLIENT_PORT: u16 = 68;
/// Relays may drop shorter messages (RFC 1542 §2.1).
const MESSAGE_BYTES_MIN: usize = 300;
/// Maximum length of a boot file's name: its field has 128 bytes, and ends with a zero (RFC 2131 §2).
const FILE_BYTES_MAX: usize = 127;

/// Option 43 for a BIOS: skip boot server discovery, and load `file` (PXE 2.1, table 2-1).
const LOAD_FILE: &[u8] = b"\x06\x01\x08\xff";
/// Option 43 for a Raspberry Pi, which looks for this menu item. The model 3B needs the three spaces.
const PI_MENU: &[u8] = b"\x06\x01\x03\x0a\x04\x00PXE\x09\x17\x00\x00\x14Raspberry Pi Boot   \xff";
/// MAC address prefixes of Raspberry Pis, which otherwise look like a BIOS. An assignment identifies the others.
const PI_PREFIXES: [[u8; 3]; 7] = [
    [0xb8, 0x27, 0xeb],
    [0xdc, 0xa6, 0x32],
    [0xe4, 0x5f, 0x01],
    [0x28, 0xcd, 0xc1],
    [0xd8, 0x3a, 0xdd],
    [0x2c, 0xcf, 0x67],
    [0x88, 0xa2, 0x9e],
];
/// The option in which iPXE lists its features, and those that matter here (iPXE's `features.h`).
const IPXE_FEATURES: u8 = 175;
const FEATURE_HTTP: u8 = 0x13;
const FEATURE_BZIMAGE: u8 = 0x18;
const FEATURE_EFI: u8 = 0x24;
/// The value of that option that ranks a response above the DHCP server's, whose boot file iPXE would otherwise run.
const IPXE_PRIORITY: &[u8] = b"\x01\x01\x01";
/// U-Boot's value of option 94: version 0.0 of the network interface. In all else it poses as UEFI firmware.
const U_BOOT_INTERFACE: &[u8] = b"\x01\x00\x00";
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
    /// U-Boot, with its platform if it states one. Few builds read a proxy's offer.
    UBoot(Option<Platform>),
}

impl Client {
    /// The platform of firmware that loads a program.
    pub(crate) const fn platform(self) -> Option<Platform> {
        match self {
            Self::Pxe(platform) | Self::Http(platform) => Some(platform),
            Self::UBoot(platform) => platform,
            Self::Ipxe { .. } | Self::RaspberryPi | Self::Unsupported(_) => None,
        }
    }
}

/// Where clients reach the group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Server {
    pub(crate) address: Ipv4Addr,
    /// Where plain HTTP listens, if it does.
    pub(crate) http: Option<SocketAddr>,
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

    /// Encodes the OFFER or ACK of the group's `file`. The error tells the administrator why this client cannot boot.
    pub(crate) fn respond(&self, server: Server, file: &str) -> Result<Vec<u8>, String> {
        let address = server.address;
        let http = server
            .http
            .map(|listen| format!("http://{}/", web_address(listen, address.into())));
        let vendor = |options: &[u8]| Some(DhcpOption::VendorExtensions(options.to_vec()));
        let (file, extra) = match self.client {
            Client::Pxe(Platform::Bios) => (file.to_owned(), vendor(LOAD_FILE)),
            // Some UEFI firmware drops an offer with option 43. Without it, all ask again on the proxy's port.
            Client::Pxe(_) if self.is_discover => (String::new(), None),
            Client::Pxe(_) | Client::UBoot(_) => (file.to_owned(), None),
            Client::Http(_) => {
                let http = http.ok_or("UEFI HTTP boot needs the option `http`, without TLS")?;
                (format!("{http}{file}"), None)
            }
            // iPXE does not retry its first script, and only TFTP survives a failover.
            Client::Ipxe { has_http } => {
                let root = http
                    .filter(|_| has_http)
                    .map(|http| format!("{http}{}", crate::boot::ROOT));
                let prefix = root.map(|root| raw(PATH_PREFIX.into(), root.into_bytes()));
                (format!("tftp://{address}/{file}"), prefix)
            }
            Client::RaspberryPi => (String::new(), vendor(PI_MENU)),
            Client::Unsupported(code) => return Err(format!("client architecture {code} is not supported")),
        };
        if file.len() > FILE_BYTES_MAX {
            return Err(format!(
                "shorten the name of the profile or its loader: DHCP allows {FILE_BYTES_MAX} bytes for {file}"
            ));
        }
        let mut response = self.response(address);
        if let Client::Ipxe { .. } = self.client {
            response
                .opts_mut()
                .insert(raw(IPXE_FEATURES.into(), IPXE_PRIORITY.to_vec()));
        }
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
    let architecture = option(message, OptionCode::ClientSystemArchitecture);
    let architecture = architecture.and_then(|value| Some(u16::from_be_bytes(*value.first_chunk()?)));
    if class.starts_with(b"U-Boot") {
        return Some(Client::UBoot(
            architecture
                .and_then(platform)
                .filter(|platform| *platform != Platform::Bios),
        ));
    }
    let architecture = architecture.filter(|_| is_http || class.starts_with(b"PXEClient"))?;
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
    let is_u_boot =
        option(message, OptionCode::ClientNetworkInterface).is_some_and(|value| value == U_BOOT_INTERFACE);
    Some(match platform(architecture) {
        None => Client::Unsupported(architecture),
        Some(Platform::Bios) if PI_PREFIXES.iter().any(|prefix| mac.0.starts_with(prefix)) => {
            Client::RaspberryPi
        }
        Some(platform) if is_http => Client::Http(platform),
        Some(platform) if is_u_boot && platform != Platform::Bios => Client::UBoot(Some(platform)),
        Some(platform) => Client::Pxe(platform),
    })
}

/// The values are IANA's for option 93. RFC 4578 swaps 7 and 9, and x86-64 firmware uses both.
const fn platform(architecture: u16) -> Option<Platform> {
    match architecture {
        0 => Some(Platform::Bios),
        6 | 15 => Some(Platform::UefiX86),
        7 | 9 | 16 => Some(Platform::UefiX64),
        10 | 18 | 21 => Some(Platform::UefiArm32),
        11 | 19 | 22 => Some(Platform::UefiArm64),
        _ => None,
    }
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

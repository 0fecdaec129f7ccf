//! Reads a query in place (RFC 1035, 6891 and 7871).
//!
//! Hickory's decoder is not used here. It allocates for every message, and it accepts EDNS options that are cut short
//! and client subnets with stray bits, which must get FORMERR.

use std::net::IpAddr;

pub(crate) const HEADER_LEN: usize = 12;
pub(crate) const NAME_MAX: usize = 255;
pub(crate) const TYPE_OPT: u16 = 41;
pub(crate) const OPTION_CLIENT_SUBNET: u16 = 8;
pub(crate) const FLAG_RESPONSE: u16 = 0x8000;
pub(crate) const FLAG_DNSSEC_OK: u16 = 0x8000;
const LABEL_MAX: u8 = 63;
/// A length byte from this value up starts a compression pointer.
const POINTER: u8 = 0xC0;

/// A query, as far as it could be read.
#[derive(Debug)]
pub(crate) struct Query<'a> {
    pub(crate) id: u16,
    pub(crate) flags: u16,
    pub(crate) question: Option<Question<'a>>,
    pub(crate) edns: Option<Edns<'a>>,
    pub(crate) is_well_formed: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Question<'a> {
    /// In wire form, uncompressed, and in the client's case.
    pub(crate) name: &'a [u8],
    pub(crate) record_type: u16,
    pub(crate) class: u16,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Edns<'a> {
    pub(crate) payload: u16,
    pub(crate) version: u8,
    pub(crate) flags: u16,
    pub(crate) subnet: Option<ClientSubnet<'a>>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientSubnet<'a> {
    pub(crate) family: u16,
    pub(crate) prefix: u8,
    /// The leading bytes of the address, as they were sent.
    pub(crate) bytes: &'a [u8],
    pub(crate) address: IpAddr,
}

/// The unread rest of a message. Each method returns `None` if the message is malformed there.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn u8(&mut self) -> Option<u8> {
        self.take(1).map(|bytes| bytes[0])
    }

    fn u16(&mut self) -> Option<u16> {
        self.take(2).map(|bytes| u16::from_be_bytes([bytes[0], bytes[1]]))
    }

    /// Data that is preceded by its length.
    fn data(&mut self) -> Option<&'a [u8]> {
        let length = self.u16()?;
        self.take(usize::from(length))
    }

    /// A name up to its end or its compression pointer, which is not followed.
    fn name(&mut self, may_be_compressed: bool) -> Option<&'a [u8]> {
        let start = self.0;
        loop {
            match self.u8()? {
                0 => break,
                length @ 1..=LABEL_MAX => {
                    self.take(usize::from(length))?;
                }
                POINTER.. if may_be_compressed => {
                    self.u8()?;
                    break;
                }
                _ => return None,
            }
        }
        let name = &start[..start.len() - self.0.len()];
        (name.len() <= NAME_MAX).then_some(name)
    }
}

impl<'a> Query<'a> {
    /// `None` if the message must get no response: it has no whole header, or is itself a response, which two servers
    /// could otherwise pass back and forth forever.
    pub(crate) fn read(message: &'a [u8]) -> Option<Self> {
        let mut reader = Reader(message);
        let id = reader.u16()?;
        let flags = reader.u16()?;
        if message.len() < HEADER_LEN || flags & FLAG_RESPONSE != 0 {
            return None;
        }
        let mut query = Self { id, flags, question: None, edns: None, is_well_formed: false };
        query.is_well_formed = query.read_sections(&mut reader).is_some() && reader.0.is_empty();
        Some(query)
    }

    pub(crate) fn opcode(&self) -> u16 {
        (self.flags >> 11) & 0xF
    }

    fn read_sections(&mut self, reader: &mut Reader<'a>) -> Option<()> {
        let questions = reader.u16()?;
        let answers = u32::from(reader.u16()?);
        let authorities = u32::from(reader.u16()?);
        let additionals = u32::from(reader.u16()?);
        if questions > 1 {
            return None;
        }
        if questions == 1 {
            let name = reader.name(false)?;
            self.question = Some(Question { name, record_type: reader.u16()?, class: reader.u16()? });
        }
        for index in 0..answers + authorities + additionals {
            let owner = reader.name(true)?;
            if reader.u16()? != TYPE_OPT {
                // The class and the TTL.
                reader.take(6)?;
                reader.data()?;
                continue;
            }
            let is_additional = index >= answers + authorities;
            if !is_additional || owner != [0] || self.edns.is_some() {
                return None;
            }
            self.read_edns(reader)?;
        }
        Some(())
    }

    fn read_edns(&mut self, reader: &mut Reader<'a>) -> Option<()> {
        let payload = reader.u16()?;
        // The upper bits of a response code.
        reader.u8()?;
        let version = reader.u8()?;
        let flags = reader.u16()?;
        let length = reader.u16()?;
        // It is recorded before the options are read. A FORMERR without it would mean that EDNS is not supported.
        // It is not recorded any earlier, because the FORMERR would then be longer than the query.
        let edns = self.edns.insert(Edns { payload, version, flags, subnet: None });
        let mut options = Reader(reader.take(usize::from(length))?);
        while version == 0 && !options.0.is_empty() {
            let code = options.u16()?;
            let data = options.data()?;
            if code == OPTION_CLIENT_SUBNET {
                edns.subnet = Some(client_subnet(data)?);
            }
        }
        Some(())
    }
}

fn client_subnet(data: &[u8]) -> Option<ClientSubnet<'_>> {
    let mut reader = Reader(data);
    let family = reader.u16()?;
    let prefix = reader.u8()?;
    // The scope, which has a meaning only in a response.
    reader.u8()?;
    let bytes = reader.0;
    if bytes.len() != usize::from(prefix.div_ceil(8)) {
        return None;
    }
    let mut padded = [0_u8; 16];
    padded.get_mut(..bytes.len())?.copy_from_slice(bytes);
    let bits_beyond_prefix = u128::from_be_bytes(padded).checked_shl(u32::from(prefix)).unwrap_or(0);
    if bits_beyond_prefix != 0 {
        return None;
    }
    let address = match family {
        1 if prefix <= 32 => IpAddr::from([padded[0], padded[1], padded[2], padded[3]]),
        2 => IpAddr::from(padded),
        _ => return None,
    };
    Some(ClientSubnet { family, prefix, bytes, address })
}

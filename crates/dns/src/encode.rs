//! Encodes the records of a response ahead of the query, with Hickory.

use crate::query::HEADER_LEN;
use crate::table::TableError;
use hickory_proto::ProtoError;
use hickory_proto::op::Query;
use hickory_proto::rr::{Name, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder, NameEncoding};

/// The part of a response that follows its question.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Sections {
    pub(crate) answers: u16,
    pub(crate) authorities: u16,
    pub(crate) additionals: u16,
    pub(crate) bytes: Vec<u8>,
}

impl Sections {
    /// Records that may follow only a question for `name`, because their names are compressed into pointers to it.
    /// That also gives them the case in which the client wrote the name.
    pub(crate) fn positive(name: &Name, answers: &[Record], additionals: &[Record]) -> Result<Self, TableError> {
        let bytes = after_question(name, answers, additionals).map_err(|error| unencodable(name, &error))?;
        Ok(Self { answers: answers.len() as u16, authorities: 0, additionals: additionals.len() as u16, bytes })
    }

    /// The authority section of a negative answer. It is not compressed, so it may follow any question.
    pub(crate) fn negative(soa: &Record) -> Result<Self, TableError> {
        let mut bytes = Vec::new();
        let mut encoder = BinEncoder::new(&mut bytes);
        encoder.set_name_encoding(NameEncoding::Uncompressed);
        soa.emit(&mut encoder).map_err(|error| unencodable(&soa.name, &error))?;
        Ok(Self { answers: 0, authorities: 1, additionals: 0, bytes })
    }
}

fn after_question(name: &Name, answers: &[Record], additionals: &[Record]) -> Result<Vec<u8>, ProtoError> {
    let mut message = Vec::new();
    let mut encoder = BinEncoder::new(&mut message);
    encoder.emit_vec(&[0; HEADER_LEN])?;
    // Every type and class has the same length.
    Query::query(name.clone(), RecordType::A).emit(&mut encoder)?;
    let start = encoder.offset();
    for record in answers.iter().chain(additionals) {
        record.emit(&mut encoder)?;
    }
    Ok(message.split_off(start))
}

/// The name as it appears in a question.
pub(crate) fn wire_name(name: &Name) -> Result<Vec<u8>, TableError> {
    name.to_bytes().map_err(|error| unencodable(name, &error))
}

fn unencodable(name: &Name, error: &ProtoError) -> TableError {
    TableError::invalid(&name.to_ascii(), &format!("its records cannot be encoded: {error}"))
}

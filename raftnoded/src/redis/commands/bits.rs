//! Commands that read a part of a value, or change its bits.

use bytes::Bytes;
use common::{
    Rejection,
    protocol::{
        self, BitChange, BitField, BitLookup, BitOperator, BitSpan, Lookup, MAX_BITS, Mutation,
        Overflow,
    },
    types::CollectionKind::Bitmap,
};

use super::{
    Answer, On, OpenRun, Plan, Reply, Request, found, integer, mismatch, option, syntax_error,
};

/// Parses the position of a bit. With a `width`, `#n` stands for the field with that number.
fn offset(argument: &[u8], width: Option<u8>) -> Plan<u32> {
    let (digits, factor) = match (argument, width) {
        ([b'#', digits @ ..], Some(width)) => (digits, width),
        _ => (argument, 1),
    };
    let number = integer(digits).ok().and_then(|it| u64::try_from(it).ok());
    let offset = number.and_then(|it| it.checked_mul(factor.into()));
    offset
        .filter(|it| *it < MAX_BITS)
        .map(|it| it as u32)
        .ok_or_else(|| Reply::error("bit offset is not an integer or out of range"))
}

fn bit(at: &[u8]) -> Plan<BitField> {
    Ok(BitField {
        offset: offset(at, None)?,
        width: 1,
        is_signed: false,
        change: None,
    })
}

fn field(kind: &[u8], at: &[u8], change: Option<(BitChange, Overflow)>) -> Plan<BitField> {
    let width = kind.get(1..).and_then(|it| integer(it).ok());
    let (is_signed, width) = match (kind.first(), width) {
        (Some(b'i'), Some(width @ 1..=64)) => (true, width as u8),
        (Some(b'u'), Some(width @ 1..=63)) => (false, width as u8),
        _ => {
            return Err(Reply::error(
                "Invalid bitfield type. Use i1 to i64, or u1 to u63.",
            ));
        }
    };
    Ok(BitField {
        offset: offset(at, Some(width))?,
        width,
        is_signed,
        change,
    })
}

/// Parses the arguments of BITFIELD after the key.
fn bit_fields(mut rest: &[Bytes]) -> Plan<Vec<BitField>> {
    let (mut all, mut overflow) = (Vec::new(), Overflow::Wrap);
    while let Some((name, later)) = rest.split_first() {
        rest = match (&*option(name), later) {
            ("get", [kind, at, later @ ..]) => {
                all.push(field(kind, at, None)?);
                later
            }
            (name @ ("set" | "incrby"), [kind, at, number, later @ ..]) => {
                let change = if name == "set" {
                    BitChange::Set
                } else {
                    BitChange::Add
                };
                all.push(field(kind, at, Some((change(integer(number)?), overflow)))?);
                later
            }
            ("overflow", [mode, later @ ..]) => {
                overflow = match &*option(mode) {
                    "wrap" => Overflow::Wrap,
                    "sat" => Overflow::Saturate,
                    "fail" => Overflow::Fail,
                    _ => return Err(Reply::error("Invalid OVERFLOW type specified")),
                };
                later
            }
            _ => return Err(syntax_error()),
        };
    }
    Ok(all)
}

/// Parses the arguments `[start [end [BYTE | BIT]]]`.
fn span(arguments: &[Bytes]) -> Plan<BitSpan> {
    let number = |at: usize| arguments.get(at).map(|it| integer(it)).transpose();
    let in_bits = match arguments.get(2..).unwrap_or_default() {
        [] => false,
        [unit] if option(unit) == "byte" => false,
        [unit] if option(unit) == "bit" => true,
        _ => return Err(syntax_error()),
    };
    Ok(BitSpan {
        first: number(0)?.unwrap_or(0),
        last: number(1)?,
        in_bits,
    })
}

/// Makes a reply from an answer.
type BitReply = fn(protocol::Answer) -> Reply;

fn all(answer: protocol::Answer) -> Reply {
    match answer {
        protocol::Answer::Number(number) => Reply::Integer(number),
        protocol::Answer::Elements(one) => Reply::maybe(one.first().map(|it| it.name().clone())),
        protocol::Answer::Fields(all) => Reply::Array(
            all.into_iter()
                .map(|it| it.map_or(Reply::Null, Reply::Integer))
                .collect(),
        ),
        _ => mismatch(),
    }
}

fn only_field(answer: protocol::Answer) -> Reply {
    match all(answer) {
        Reply::Array(mut one) => one.pop().unwrap_or_else(mismatch),
        _ => mismatch(),
    }
}

/// Parses SETBIT, BITFIELD or BITOP. Returns the key that it changes, the change, and how it replies.
fn parse_write(request: &Request) -> Plan<(&Bytes, Mutation, BitReply)> {
    // Parse `SETBIT key offset value`.
    if request[0].eq_ignore_ascii_case(b"setbit") {
        let mut field = bit(&request[2])?;
        let Ok(value @ (0 | 1)) = integer(&request[3]) else {
            return Err(Reply::error("bit is not an integer or out of range"));
        };
        field.change = Some((BitChange::Set(value), Overflow::Wrap));
        return Ok((&request[1], Mutation::SetBits(vec![field]), only_field));
    }

    // Parse `BITFIELD key [operation...]`.
    if request[0].eq_ignore_ascii_case(b"bitfield") {
        return Ok((
            &request[1],
            Mutation::SetBits(bit_fields(&request[2..])?),
            all,
        ));
    }

    // Parse `BITOP operator destination source...`.
    let operator = match &*option(&request[1]) {
        "and" => BitOperator::And,
        "or" => BitOperator::Or,
        "xor" => BitOperator::Xor,
        "not" if request.len() == 4 => BitOperator::Not,
        "not" => {
            return Err(Reply::error(
                "BITOP NOT must be called with a single source key.",
            ));
        }
        _ => return Err(syntax_error()),
    };
    Ok((
        &request[2],
        Mutation::CombineBits(operator, request[3..].to_vec()),
        all,
    ))
}

pub(super) fn write(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    match parse_write(&request)? {
        (key, Mutation::SetBits(fields), reply) if fields.iter().all(|it| it.change.is_none()) => {
            read(key, run, BitLookup::Fields(fields), reply)
        }
        (key, mutation, reply) => {
            run.push(On(Bitmap, run.namespace, key).mutation(mutation));
            Ok(Box::new(move |results| match results.rejection() {
                Some(Rejection::ReplyTooLarge { .. }) => Err(Reply::too_many_bits()),
                _ => found(results).map(reply),
            }))
        }
    }
}

fn read(key: &Bytes, run: &mut OpenRun, lookup: BitLookup, reply: BitReply) -> Plan<Answer> {
    run.push(On(Bitmap, run.namespace, key).lookup(Lookup::Bits(lookup)));
    Ok(Box::new(move |results| match results.rejection() {
        Some(Rejection::ReplyTooLarge { .. }) => Err(Reply::too_long()),
        _ => found(results).map(reply),
    }))
}

pub(super) fn strlen(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    read(&request[1], run, BitLookup::Length, all)
}

pub(super) fn getrange(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    read(
        &request[1],
        run,
        BitLookup::Bytes(span(&request[2..])?),
        all,
    )
}

pub(super) fn getbit(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    read(
        &request[1],
        run,
        BitLookup::Fields(vec![bit(&request[2])?]),
        only_field,
    )
}

pub(super) fn bitfield_ro(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let fields = bit_fields(&request[2..])?;
    if fields.iter().any(|it| it.change.is_some()) {
        return Err(Reply::error("BITFIELD_RO only supports the GET subcommand"));
    }
    read(&request[1], run, BitLookup::Fields(fields), all)
}

pub(super) fn bitcount(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    if request.len() == 3 {
        return Err(syntax_error());
    }
    read(
        &request[1],
        run,
        BitLookup::Count(span(&request[2..])?),
        all,
    )
}

pub(super) fn bitpos(request: Request, run: &mut OpenRun) -> Plan<Answer> {
    let wanted @ (0 | 1) = integer(&request[2])? else {
        return Err(Reply::error("The bit argument must be 1 or 0."));
    };
    read(
        &request[1],
        run,
        BitLookup::Find(wanted == 1, span(&request[3..])?),
        all,
    )
}

//! SETBIT, BITFIELD and BITOP.

use bytes::Bytes;

use super::{Host, Reply, Stop, bytes_of};
use crate::redis::{
    commands::{Access, option, syntax_error},
    request::Request,
};

impl Host<'_, '_, '_> {
    pub(in crate::redis::script) fn setbit(&mut self, request: &Request) -> Result<Reply, Stop> {
        let access = Access::setting(&request[2], &request[3])?;
        Ok(self
            .access(&request[1], &[access])?
            .pop()
            .unwrap_or(Reply::Null))
    }

    pub(in crate::redis::script) fn bitfield(&mut self, request: &Request) -> Result<Reply, Stop> {
        let all = Access::parse_all(&request[2..])?;
        self.access(&request[1], &all).map(Reply::Array)
    }

    fn access(&mut self, key: &Bytes, all: &[Access]) -> Result<Vec<Reply>, Stop> {
        let old = bytes_of(self.command("get", &[key])?).unwrap_or_default();
        let written = all.iter().filter_map(|it| it.written());
        let span = written.reduce(|one, other| one.start.min(other.start)..one.end.max(other.end));
        let span = span.unwrap_or_default();
        if span.end > old.len() {
            // It fails before the copy below takes too much memory.
            self.overwrite(key, span.end - 1, &[0])?;
        }
        let mut value = old.to_vec();
        value.resize(old.len().max(span.end), 0);
        let replies = all.iter().map(|it| it.apply(&mut value)).collect();
        let mut changed = span.filter(|at| value[*at] != old.get(*at).copied().unwrap_or(0));
        if let Some(first) = changed.next() {
            self.overwrite(
                key,
                first,
                &value[first..=changed.next_back().unwrap_or(first)],
            )?;
        }
        Ok(replies)
    }

    fn overwrite(&mut self, key: &Bytes, offset: usize, bytes: &[u8]) -> Result<Reply, Stop> {
        let arguments = [
            key,
            &offset.to_string().into(),
            &Bytes::copy_from_slice(bytes),
        ];
        self.command("setrange", &arguments)
    }

    pub(in crate::redis::script) fn bitop(&mut self, request: &Request) -> Result<Reply, Stop> {
        let (operation, target, sources) = (option(&request[1]), &request[2], &request[3..]);
        let combine: fn(&mut [u8], &[u8]) = match &*operation {
            "and" => |all, one| all.iter_mut().zip(one).for_each(|(it, other)| *it &= other),
            "or" => |all, one| all.iter_mut().zip(one).for_each(|(it, other)| *it |= other),
            "xor" => |all, one| all.iter_mut().zip(one).for_each(|(it, other)| *it ^= other),
            "not" if sources.len() == 1 => {
                |all, one| all.iter_mut().zip(one).for_each(|(it, other)| *it = !other)
            }
            "not" => {
                return Err(
                    Reply::error("BITOP NOT must be called with a single source key.").into(),
                );
            }
            _ => return Err(syntax_error().into()),
        };
        let (mut result, mut shortest, mut left) = (Vec::new(), usize::MAX, self.allowance());
        for source in sources {
            let value = self.value("get", &[source], &mut left)?.unwrap_or_default();
            result.resize(
                result.len().max(value.len()),
                if operation == "and" { u8::MAX } else { 0 },
            );
            combine(&mut result, &value);
            shortest = shortest.min(value.len());
        }
        if operation == "and" {
            result[shortest..].fill(0);
        }
        let length = result.len();
        match length {
            0 => self.command("del", &[target])?,
            _ => self.command("set", &[target, &result.into()])?,
        };
        Ok(Reply::count(length))
    }
}

//! SETBIT, BITFIELD and BITOP in a cluster that has no [bitmaps](common::protocol::Feature::Bitmaps) yet.

use bytes::Bytes;
use common::protocol::{Answer, BitField, BitOperator, Mutation};

use super::{Host, Reply, Stop, bytes_of};
use crate::redis::{
    commands::{mismatch, parse_bit_write},
    request::Request,
};

impl Host<'_, '_, '_> {
    pub(in crate::redis::script) fn write_bits(
        &mut self,
        request: &Request,
    ) -> Result<Reply, Stop> {
        match parse_bit_write(request)? {
            (key, Mutation::SetBits(fields), reply) => self.set_bits(key, &fields).map(reply),
            (key, Mutation::CombineBits(operator, sources), _) => {
                self.combine_bits(key, operator, &sources)
            }
            _ => Err(mismatch().into()),
        }
    }

    fn set_bits(&mut self, key: &Bytes, all: &[BitField]) -> Result<Answer, Stop> {
        let old = bytes_of(self.command("get", &[key])?).unwrap_or_default();
        let bytes = |field: &BitField| field.bytes().start as usize..field.bytes().end as usize;
        let written = all.iter().filter(|it| it.change.is_some()).map(bytes);
        let span = written.reduce(|one, other| one.start.min(other.start)..one.end.max(other.end));
        let span = span.unwrap_or_default();
        if span.end > old.len() {
            // It fails before the copy below takes too much memory.
            self.overwrite(key, span.end - 1, &[0])?;
        }
        let mut value = old.to_vec();
        value.resize(old.len().max(span.end), 0);
        let apply = |field: &BitField| match value.get_mut(bytes(field)) {
            Some(own) => field.apply(own),
            None => field.apply(&mut Vec::from_iter(
                bytes(field).map(|at| value.get(at).copied().unwrap_or(0)),
            )),
        };
        let results = all.iter().map(apply).collect();
        let mut changed = span.filter(|at| value[*at] != old.get(*at).copied().unwrap_or(0));
        if let Some(first) = changed.next() {
            self.overwrite(
                key,
                first,
                &value[first..=changed.next_back().unwrap_or(first)],
            )?;
        }
        Ok(Answer::Fields(results))
    }

    fn overwrite(&mut self, key: &Bytes, offset: usize, bytes: &[u8]) -> Result<Reply, Stop> {
        let arguments = [
            key,
            &offset.to_string().into(),
            &Bytes::copy_from_slice(bytes),
        ];
        self.command("setrange", &arguments)
    }

    fn combine_bits(
        &mut self,
        target: &Bytes,
        operator: BitOperator,
        sources: &[Bytes],
    ) -> Result<Reply, Stop> {
        let (mut result, mut length, mut left) = (Vec::new(), 0, self.allowance());
        for (position, source) in sources.iter().enumerate() {
            let value = self.value("get", &[source], &mut left)?.unwrap_or_default();
            if position == 0 && matches!(operator, BitOperator::And | BitOperator::Not) {
                result.resize(value.len(), u8::MAX);
            }
            operator.combine(&mut result, &value);
            length = length.max(value.len());
        }
        result.resize(length, 0);
        match length {
            0 => self.command("del", &[target])?,
            _ => self.command("set", &[target, &result.into()])?,
        };
        Ok(Reply::count(length))
    }
}

//! Reads the tensors of a model from a safetensors file, as 32-bit floats.

use ndarray::{Array1, Array2};
use safetensors::{Dtype, SafeTensors};

use crate::search::engine::text;

/// The tensors of a file, under the prefix that its model has.
pub(in crate::search) struct Weights<'a> {
    tensors: SafeTensors<'a>,
    prefix: String,
}

impl<'a> Weights<'a> {
    /// Parses a file. Its prefix is whatever precedes the name `known` in it, such as `bert.`.
    pub(in crate::search) fn parse(file: &'a [u8], known: &str) -> Result<Self, String> {
        let tensors = SafeTensors::deserialize(file).map_err(text)?;
        let prefixes = tensors.names().into_iter().filter_map(|name| name.strip_suffix(known));
        let prefix = prefixes.min_by_key(|prefix| (prefix.len(), *prefix)).unwrap_or_default();
        Ok(Self { prefix: prefix.to_owned(), tensors })
    }

    pub(in crate::search) fn vector(
        &self,
        name: &str,
        length: usize,
    ) -> Result<Array1<f32>, String> {
        self.numbers(name, &[length]).map(Array1::from_vec)
    }

    pub(in crate::search) fn matrix(
        &self,
        name: &str,
        shape: [usize; 2],
    ) -> Result<Array2<f32>, String> {
        Array2::from_shape_vec(shape, self.numbers(name, &shape)?).map_err(text)
    }

    #[expect(clippy::cast_possible_truncation, reason = "the model computes with 32 bits")]
    fn numbers(&self, name: &str, shape: &[usize]) -> Result<Vec<f32>, String> {
        let tensor = self.tensors.tensor(&format!("{}{name}", self.prefix)).map_err(text)?;
        if tensor.shape() != shape {
            return Err(format!("{name} has the shape {:?} instead of {shape:?}", tensor.shape()));
        }
        let (bytes, dtype) = (tensor.data(), tensor.dtype());
        if dtype == Dtype::F32 {
            Ok(decode(bytes, f32::from_le_bytes))
        } else if dtype == Dtype::F16 {
            Ok(decode(bytes, |half| from_f16(u16::from_le_bytes(half))))
        } else if dtype == Dtype::BF16 {
            Ok(decode(bytes, |[low, high]| f32::from_le_bytes([0, 0, low, high])))
        } else if dtype == Dtype::F64 {
            Ok(decode(bytes, |double| f64::from_le_bytes(double) as f32))
        } else {
            Err(format!("{name} has the type {dtype:?}; use F32, F16, BF16 or F64"))
        }
    }
}

fn decode<const BYTES: usize>(bytes: &[u8], number: impl Fn([u8; BYTES]) -> f32) -> Vec<f32> {
    bytes.as_chunks().0.iter().copied().map(number).collect()
}

/// Converts a finite IEEE 754 binary16 number.
fn from_f16(half: u16) -> f32 {
    let (sign, magnitude) = (u32::from(half & 0x8000), u32::from(half & 0x7fff));
    // The factor turns the exponent's bias of 15 into 127, also for subnormal numbers.
    f32::from_bits(sign << 16 | magnitude << 13) * 2_f32.powi(127 - 15)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file with the one tensor `bert.w`, of three numbers.
    fn file(dtype: &str, data: &[u8]) -> Vec<u8> {
        let end = data.len();
        let header =
            format!(r#"{{"bert.w":{{"dtype":"{dtype}","shape":[3],"data_offsets":[0,{end}]}}}}"#);
        [&(header.len() as u64).to_le_bytes(), header.as_bytes(), data].concat()
    }

    fn read(file: &[u8], length: usize) -> Result<Vec<f32>, String> {
        Ok(Weights::parse(file, "w")?.vector("w", length)?.to_vec())
    }

    #[test]
    fn every_float_type_is_read_under_the_prefix_of_the_file() {
        // The last number is the smallest that binary16 has.
        let numbers = [1.5, -2.0, 1.0 / 16_777_216_f32];
        for (dtype, data) in [
            ("F32", numbers.map(f32::to_le_bytes).concat()),
            ("F64", numbers.map(|number| f64::from(number).to_le_bytes()).concat()),
            ("F16", [0x3e00, 0xc000, 0x0001].map(u16::to_le_bytes).concat()),
            ("BF16", [0x3fc0, 0xc000, 0x3380].map(u16::to_le_bytes).concat()),
        ] {
            assert_eq!(read(&file(dtype, &data), 3).unwrap(), numbers, "{dtype}");
        }
    }

    #[test]
    fn a_wrong_shape_type_or_length_is_an_error() {
        let floats = file("F32", &[0; 12]);
        assert_eq!(read(&floats, 4).unwrap_err(), "w has the shape [3] instead of [4]");
        assert!(read(&file("I32", &[0; 12]), 3).unwrap_err().contains("the type I32"));
        assert!(read(&floats[..floats.len() - 1], 3).is_err());
    }
}

//! The vectors that clients store in a `VECTOR` field, and their distances.

use serde::{Deserialize, Serialize};

use super::Score;

/// What the vectors of a field are like.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VectorField {
    pub dimensions: usize,
    pub(crate) element: Element,
    pub metric: Metric,
    /// How many candidates an approximate search keeps at least; `None` = searches are exact.
    pub effort: Option<usize>,
}

/// The type of the numbers in a blob. All are compared as 32-bit floats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Element {
    Float32,
    Float64,
    Bfloat16,
    Int8,
    Uint8,
}

/// A distance between vectors, as Redis defines it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Metric {
    /// The square of the Euclidean distance.
    L2,
    /// One minus the dot product.
    Ip,
    /// One minus the cosine.
    Cosine,
}

impl Element {
    pub(super) const NAMES: [(&str, Self); 5] = [
        ("FLOAT32", Self::Float32),
        ("FLOAT64", Self::Float64),
        ("BFLOAT16", Self::Bfloat16),
        ("INT8", Self::Int8),
        ("UINT8", Self::Uint8),
    ];

    fn bytes(self) -> usize {
        match self {
            Self::Float32 => 4,
            Self::Float64 => 8,
            Self::Bfloat16 => 2,
            Self::Int8 | Self::Uint8 => 1,
        }
    }

    /// Reads one little-endian number.
    fn decode(self, bytes: &[u8]) -> Option<f64> {
        Some(match self {
            Self::Float32 => f32::from_le_bytes(bytes.try_into().ok()?).into(),
            Self::Float64 => f64::from_le_bytes(bytes.try_into().ok()?),
            Self::Bfloat16 => f32::from_le_bytes([0, 0, bytes[0], bytes[1]]).into(),
            Self::Int8 => bytes[0].cast_signed().into(),
            Self::Uint8 => bytes[0].into(),
        })
    }
}

impl VectorField {
    pub(crate) fn blob_bytes(self) -> usize {
        self.dimensions * self.element.bytes()
    }

    /// `None` if the blob has the wrong length, or a number that is not finite.
    pub(crate) fn of_blob(self, blob: &[u8]) -> Option<Vec<f32>> {
        let numbers = blob.chunks_exact(self.element.bytes()).map(|it| self.element.decode(it));
        self.of_numbers(numbers).filter(|_| blob.len() == self.blob_bytes())
    }

    /// The same for a list, in which `None` stands for anything but a number.
    pub(crate) fn of_numbers(
        self,
        numbers: impl ExactSizeIterator<Item = Option<f64>>,
    ) -> Option<Vec<f32>> {
        (numbers.len() == self.dimensions).then_some(())?;
        numbers.map(|number| number.map(narrow).filter(|it| it.is_finite())).collect()
    }
}

impl Metric {
    pub(super) const NAMES: [(&str, Self); 3] =
        [("L2", Self::L2), ("IP", Self::Ip), ("COSINE", Self::Cosine)];

    /// The distance of two vectors with this dot product and these squared lengths. It never grows
    /// with the product.
    pub fn of_product(self, product: f64, squares: [f64; 2]) -> f32 {
        let both = squares[0] * squares[1];
        narrow(match self {
            Self::L2 => (squares[0] + squares[1] - 2.0 * product).max(0.0),
            Self::Ip => 1.0 - product,
            Self::Cosine if both == 0.0 => 1.0,
            Self::Cosine => (1.0 - product / both.sqrt()).clamp(0.0, 2.0),
        })
    }

    pub fn distance(self, left: &[f32], right: &[f32]) -> f32 {
        self.of_product(product(left, right), [left, right].map(|it| product(it, it)))
    }
}

/// The dot product. Its terms are added in order, so it is the same on every machine.
pub fn product(left: &[f32], right: &[f32]) -> f64 {
    left.iter().zip(right).map(|(&a, &b)| f64::from(a) * f64::from(b)).sum()
}

/// A score that is higher for a shorter distance.
pub fn closeness(distance: f32) -> Score {
    let size = Score::from(distance.abs().to_bits());
    if distance < 0.0 { size } else { -size }
}

#[expect(clippy::cast_possible_truncation, reason = "vectors and distances have seven digits")]
pub(crate) fn narrow(number: f64) -> f32 {
    number as f32
}

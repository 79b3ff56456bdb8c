//! A batch of datagrams for UDP segmentation offload.

/// Maximum segments per batch, supported since Linux 4.18.
const SEGMENTS: usize = 64;
/// Maximum bytes per batch, leaving room for headers.
const BYTES: usize = 65_000;

/// Consecutive datagrams that are sent as one GSO batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GsoBatch {
    /// The number of datagrams.
    pub count: usize,
    /// Bytes of each but the last, which may be shorter; `None` if there is only one.
    pub segment: Option<u16>,
}

/// The first batch of a queue with these datagram lengths. Segments must have one size, except for a shorter last one.
/// An empty datagram, or one longer than `most`, is sent alone.
pub fn head(lengths: impl Iterator<Item = usize>, most: usize) -> Option<GsoBatch> {
    let mut lengths = lengths.peekable();
    let size = *lengths.peek()?;
    let alone = GsoBatch {
        count: 1,
        segment: None,
    };
    let Ok(segment) = u16::try_from(size) else {
        return Some(alone);
    };
    if size == 0 || size > most {
        return Some(alone);
    }
    let (mut count, mut bytes) = (0, 0);
    for length in lengths {
        if length == 0 || length > size || count == SEGMENTS || bytes + length > BYTES {
            break;
        }
        count += 1;
        bytes += length;
        if length < size {
            break;
        }
    }
    Some(match count {
        0 | 1 => alone,
        _ => GsoBatch {
            count,
            segment: Some(segment),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batches(mut lengths: &[usize]) -> Vec<(usize, Option<u16>)> {
        let mut batches = Vec::new();
        while let Some(batch) = head(lengths.iter().copied(), 1400) {
            batches.push((batch.count, batch.segment));
            lengths = &lengths[batch.count..];
        }
        batches
    }

    #[test]
    fn shorter_datagram_ends_batch() {
        assert_eq!(batches(&[]), []);
        assert_eq!(batches(&[9]), [(1, None)]);
        assert_eq!(batches(&[9, 9, 9]), [(3, Some(9))]);
        assert_eq!(batches(&[9, 9, 4, 4, 9]), [(3, Some(9)), (1, None), (1, None)]);
        assert_eq!(batches(&[4, 9, 9]), [(1, None), (2, Some(9))]);
    }

    #[test]
    fn empty_and_large_datagrams_are_unbatched() {
        assert_eq!(batches(&[0, 0, 5, 0]), [(1, None), (1, None), (1, None), (1, None)]);
        assert_eq!(batches(&[1400, 1400]), [(2, Some(1400))]);
        assert_eq!(batches(&[1401, 1401, 65_507]), [(1, None), (1, None), (1, None)]);
    }

    #[test]
    fn batch_respects_kernel_limits() {
        assert_eq!(batches(&[1; 130]), [(64, Some(1)), (64, Some(1)), (2, Some(1))]);
        assert_eq!(batches(&[1400; 50]), [(46, Some(1400)), (4, Some(1400))]);
    }
}

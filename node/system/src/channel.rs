//! Messages with file descriptors over a Unix stream socket. Every call blocks.
//!
//! A frame is three big-endian `u32` (the lengths of message and payload, and the number of file descriptors), the
//! message in JSON, the payload, and one byte for each batch of `SCM_RIGHTS`.

use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// `SCM_MAX_FD`
const BATCH: usize = 253;
const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(BATCH));

/// The most bytes of a message, bytes of a payload, and file descriptors. A larger frame is an error on both sides.
const LIMITS: [usize; 3] = [1 << 20, 1 << 30, 1 << 24];

/// One end of a connection.
#[derive(Debug)]
pub struct Channel(UnixStream);

/// One received message.
#[derive(Debug)]
pub struct Frame<T> {
    pub message: T,
    pub payload: Vec<u8>,
    pub descriptors: Vec<OwnedFd>,
}

impl Channel {
    pub fn new(stream: UnixStream) -> Channel {
        Channel(stream)
    }

    /// A call fails with `WouldBlock` once the other end has made no progress for this long.
    pub fn set_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.0.set_read_timeout(Some(timeout))?;
        self.0.set_write_timeout(Some(timeout))
    }

    /// Waits until data has arrived or the other end has closed.
    pub fn is_readable_within(&self, timeout: Duration) -> io::Result<bool> {
        let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
        Ok(retry_on_intr(|| poll(&mut [PollFd::new(&self.0, PollFlags::IN)], Some(&timeout)))? > 0)
    }

    pub fn send(&self, message: &impl Serialize) -> io::Result<()> {
        self.send_with(message, &[], &[])
    }

    pub fn send_with(
        &self,
        message: &impl Serialize,
        payload: &[u8],
        descriptors: &[BorrowedFd<'_>],
    ) -> io::Result<()> {
        let message = serde_json::to_vec(message)?;
        let mut head = Vec::new();
        for (length, limit) in [message.len(), payload.len(), descriptors.len()]
            .into_iter()
            .zip(LIMITS)
        {
            let length = u32::try_from(within(length, limit)?).map_err(io::Error::other)?;
            head.extend(length.to_be_bytes());
        }
        head.extend(message);
        (&self.0).write_all(&head)?;
        (&self.0).write_all(payload)?;
        for batch in descriptors.chunks(BATCH) {
            let mut space = [MaybeUninit::uninit(); CONTROL_BYTES];
            let mut control = SendAncillaryBuffer::new(&mut space);
            control.push(SendAncillaryMessage::ScmRights(batch));
            retry_on_intr(|| sendmsg(&self.0, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL))?;
        }
        Ok(())
    }

    pub fn receive<T: DeserializeOwned>(&self) -> io::Result<Frame<T>> {
        let mut lengths = [0; 3];
        for (length, limit) in lengths.iter_mut().zip(LIMITS) {
            let mut bytes = [0; 4];
            (&self.0).read_exact(&mut bytes)?;
            *length = within(u32::from_be_bytes(bytes) as usize, limit)?;
        }
        let (mut message, mut payload) = (vec![0; lengths[0]], vec![0; lengths[1]]);
        (&self.0).read_exact(&mut message)?;
        (&self.0).read_exact(&mut payload)?;
        let mut descriptors = Vec::new();
        while descriptors.len() < lengths[2] {
            let expected = lengths[2].min(descriptors.len() + BATCH);
            self.receive_batch(&mut descriptors)?;
            if descriptors.len() != expected {
                return Err(io::Error::other("cannot receive file descriptors; raise LimitNOFILE"));
            }
        }
        Ok(Frame {
            message: serde_json::from_slice(&message)?,
            payload,
            descriptors,
        })
    }

    fn receive_batch(&self, descriptors: &mut Vec<OwnedFd>) -> io::Result<()> {
        let (mut space, mut byte) = ([MaybeUninit::uninit(); CONTROL_BYTES], [0]);
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut buffers = [IoSliceMut::new(&mut byte)];
        let received = retry_on_intr(|| recvmsg(&self.0, &mut buffers, &mut control, RecvFlags::CMSG_CLOEXEC))?;
        if received.bytes == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(batch) = message {
                descriptors.extend(batch);
            }
        }
        Ok(())
    }
}

fn within(length: usize, limit: usize) -> io::Result<usize> {
    if length > limit {
        let problem = format!("a message of length {length} exceeds the limit of {limit}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
    }
    Ok(length)
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn frame_carries_more_descriptors_than_one_batch() {
        let (near, far) = UnixStream::pair().expect("a pair");
        let (passed, mut other_end) = UnixStream::pair().expect("a pair");
        let (near, far) = (Channel::new(near), Channel::new(far));
        near.send_with(&"first", b"payload", &vec![passed.as_fd(); BATCH + 2])
            .expect("sent");
        near.send(&"second").expect("sent");
        let mut frame = far.receive::<String>().expect("received");
        assert_eq!((frame.message.as_str(), &*frame.payload), ("first", &b"payload"[..]));
        assert_eq!(frame.descriptors.len(), BATCH + 2);
        let mut last = UnixStream::from(frame.descriptors.pop().expect("a descriptor"));
        last.write_all(b"!").expect("written");
        other_end.read_exact(&mut [0]).expect("it is the same socket");
        assert_eq!(far.receive::<String>().expect("received").message, "second");
    }

    #[test]
    fn oversized_frame_is_rejected() {
        let (mut near, far) = UnixStream::pair().expect("a pair");
        near.write_all(&u32::MAX.to_be_bytes()).expect("written");
        let error = Channel::new(far).receive::<String>().expect_err("too long");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}

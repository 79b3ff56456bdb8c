//! Many endpoints in one thread. Each sends a line and closes the connection.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::thread::JoinHandle;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// How often the thread checks for commands.
const POLL_INTERVAL: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 5_000_000,
};

/// Endpoints that can be stopped and started again; all end when it is dropped.
#[derive(Debug)]
pub struct Fleet {
    /// `None` during drop.
    commands: Option<SyncSender<Command>>,
    thread: Option<JoinHandle<()>>,
}

/// A command to start or stop endpoints, with a channel for its acknowledgement.
#[derive(Debug)]
struct Command {
    addresses: Vec<SocketAddr>,
    serve: bool,
    done: SyncSender<()>,
}

impl Fleet {
    /// Listens on every address.
    pub fn start(addresses: &[SocketAddr]) -> Fleet {
        // The sender waits for each command's acknowledgement.
        let (commands, receiver) = sync_channel(1);
        let mut fleet = Fleet {
            commands: Some(commands),
            thread: Some(std::thread::spawn(move || serve(&receiver))),
        };
        fleet.start_again(addresses);
        fleet
    }

    /// Stops these endpoints gracefully, after serving their accept queues.
    pub fn stop(&mut self, addresses: &[SocketAddr]) {
        self.command(addresses, false);
    }

    /// Restarts these endpoints.
    pub fn start_again(&mut self, addresses: &[SocketAddr]) {
        self.command(addresses, true);
    }

    fn command(&mut self, addresses: &[SocketAddr], serve: bool) {
        let (done, is_done) = sync_channel(1);
        let addresses = addresses.to_vec();
        let commands = self.commands.as_ref().expect("the channel is open until drop");
        commands
            .send(Command { addresses, serve, done })
            .expect("the thread runs");
        is_done.recv().expect("the thread runs");
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.commands = None;
        // A panic in the thread has already been printed.
        self.thread.take().map(JoinHandle::join);
    }
}

fn serve(commands: &Receiver<Command>) {
    let mut listeners: BTreeMap<SocketAddr, TcpListener> = BTreeMap::new();
    loop {
        match commands.try_recv() {
            Ok(command) => {
                for address in command.addresses {
                    if command.serve {
                        let listener = TcpListener::bind(address).expect("the address is free");
                        listener.set_nonblocking(true).expect("the socket can be non-blocking");
                        listeners.insert(address, listener);
                    } else if let Some(listener) = listeners.remove(&address) {
                        greet(&listener);
                    }
                }
                command.done.send(()).ok();
            }
            Err(TryRecvError::Disconnected) => return,
            Err(TryRecvError::Empty) => {}
        }
        let mut sockets: Vec<PollFd<'_>> = listeners
            .values()
            .map(|listener| PollFd::new(listener, PollFlags::IN))
            .collect();
        // After EINTR, the next iteration polls again.
        poll(&mut sockets, Some(&POLL_INTERVAL)).ok();
        let ready: Vec<bool> = sockets.iter().map(|socket| !socket.revents().is_empty()).collect();
        let ready = listeners.values().zip(ready).filter(|(_, ready)| *ready);
        ready.for_each(|(listener, _)| greet(listener));
    }
}

/// Serves the accept queue, ignoring write errors.
fn greet(listener: &TcpListener) {
    while let Ok((mut stream, _)) = listener.accept() {
        stream.write_all(b"fleet\n").ok();
    }
}

//! Raw IPv4 sockets and epoll.
use std::net::{Ipv4Addr, SocketAddrV4};

pub fn sockaddr(a: SocketAddrV4) -> libc::sockaddr_in {
    libc::sockaddr_in {
        sin_family: libc::AF_INET as u16,
        sin_port: a.port().to_be(),
        sin_addr: libc::in_addr {
            s_addr: u32::from(*a.ip()).to_be(),
        },
        sin_zero: [0; 8],
    }
}
pub fn errno() -> i32 {
    std::io::Error::last_os_error().raw_os_error().unwrap_or(0)
}
pub fn setopt(fd: i32, lvl: i32, opt: i32, v: i32) -> i32 {
    unsafe { libc::setsockopt(fd, lvl, opt, &v as *const i32 as *const _, 4) }
}
pub fn bind(fd: i32, a: SocketAddrV4) {
    let s = sockaddr(a);
    let r = unsafe { libc::bind(fd, &s as *const _ as *const _, std::mem::size_of_val(&s) as u32) };
    if r != 0 {
        panic!("bind {a}: {}", std::io::Error::last_os_error());
    }
}
pub fn connect(fd: i32, a: SocketAddrV4) -> i32 {
    let s = sockaddr(a);
    unsafe { libc::connect(fd, &s as *const _ as *const _, std::mem::size_of_val(&s) as u32) }
}
pub fn close(fd: i32) {
    unsafe { libc::close(fd) };
}
pub fn listen_tcp(a: SocketAddrV4) -> i32 {
    let fd = unsafe {
        libc::socket(
            libc::AF_INET,
            libc::SOCK_STREAM | libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC,
            0,
        )
    };
    setopt(fd, libc::SOL_SOCKET, libc::SO_REUSEADDR, 1);
    bind(fd, a);
    unsafe { libc::listen(fd, 16384) };
    fd
}
/// Non-blocking client socket; the source address cycles over 127.0.2.1.. so that ports do not run out.
pub fn dial(dst: SocketAddrV4, src_ips: u32, i: u32) -> Result<i32, i32> {
    let fd = unsafe {
        libc::socket(
            libc::AF_INET,
            libc::SOCK_STREAM | libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC,
            0,
        )
    };
    if fd < 0 {
        return Err(errno());
    }
    setopt(fd, libc::IPPROTO_TCP, libc::TCP_NODELAY, 1);
    if src_ips > 0 {
        setopt(fd, libc::IPPROTO_IP, 24 /* IP_BIND_ADDRESS_NO_PORT */, 1);
        bind(fd, SocketAddrV4::new(Ipv4Addr::from(0x7f00_0201u32 + i % src_ips), 0));
    }
    if connect(fd, dst) != 0 {
        let e = errno();
        if e != libc::EINPROGRESS {
            close(fd);
            return Err(e);
        }
    }
    Ok(fd)
}
pub fn send(fd: i32, b: &[u8]) -> isize {
    unsafe {
        libc::send(
            fd,
            b.as_ptr() as *const _,
            b.len(),
            libc::MSG_NOSIGNAL | libc::MSG_DONTWAIT,
        )
    }
}
pub fn recv(fd: i32, b: &mut [u8], flags: i32) -> isize {
    unsafe { libc::recv(fd, b.as_mut_ptr() as *mut _, b.len(), flags) }
}

pub struct Ep {
    pub fd: i32,
    evs: Vec<libc::epoll_event>,
}
pub const IN: u32 = libc::EPOLLIN as u32;
pub const OUT: u32 = libc::EPOLLOUT as u32;
pub const RDHUP: u32 = libc::EPOLLRDHUP as u32;
impl Ep {
    pub fn new() -> Ep {
        Ep {
            fd: unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) },
            evs: vec![libc::epoll_event { events: 0, u64: 0 }; 512],
        }
    }
    fn ctl(&self, op: i32, fd: i32, ev: u32, tok: u64) {
        let mut e = libc::epoll_event { events: ev, u64: tok };
        unsafe { libc::epoll_ctl(self.fd, op, fd, &mut e) };
    }
    pub fn add(&self, fd: i32, ev: u32, tok: u64) {
        self.ctl(libc::EPOLL_CTL_ADD, fd, ev, tok)
    }
    pub fn modi(&self, fd: i32, ev: u32, tok: u64) {
        self.ctl(libc::EPOLL_CTL_MOD, fd, ev, tok)
    }
    pub fn wait(&mut self, ms: i32) -> Vec<(u64, u32)> {
        let n = unsafe { libc::epoll_wait(self.fd, self.evs.as_mut_ptr(), self.evs.len() as i32, ms) };
        (0..n.max(0) as usize)
            .map(|i| (self.evs[i].u64, self.evs[i].events))
            .collect()
    }
}

/// std Read/Write over a raw fd, for rustls.
pub struct FdIo(pub i32);
impl std::io::Read for FdIo {
    fn read(&mut self, b: &mut [u8]) -> std::io::Result<usize> {
        let r = recv(self.0, b, libc::MSG_DONTWAIT);
        if r < 0 {
            Err(std::io::Error::last_os_error())
        } else {
            Ok(r as usize)
        }
    }
}
impl std::io::Write for FdIo {
    fn write(&mut self, b: &[u8]) -> std::io::Result<usize> {
        let r = send(self.0, b);
        if r < 0 {
            Err(std::io::Error::last_os_error())
        } else {
            Ok(r as usize)
        }
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

//! Attaches a program to an interface's TCX ingress without a link, so that it outlives the process. aya offers only links.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

const PROG_ATTACH: u32 = 8;
const PROG_DETACH: u32 = 9;
const PROG_QUERY: u32 = 16;
const TCX_INGRESS: u32 = 46;
const BEFORE: u32 = 1 << 3;
const AFTER: u32 = 1 << 4;
const RELATIVE_IS_ID: u32 = 1 << 5;
/// `BPF_MPROG_MAX`
const MAX_PROGRAMS: u32 = 64;

/// `union bpf_attr` for attaching and detaching.
#[repr(C)]
#[derive(Default)]
struct Change {
    ifindex: u32,
    program: u32,
    hook: u32,
    flags: u32,
    replaced: u32,
    relative: u32,
    revision: u64,
}

/// `union bpf_attr` for a query.
#[repr(C)]
#[derive(Default)]
struct Query {
    ifindex: u32,
    hook: u32,
    flags: [u32; 2],
    ids: u64,
    count: u32,
    padding: u32,
    other_outputs: [u64; 3],
    revision: u64,
}

/// Attaches ahead of all other programs. Fails if the kernel has no TCX, or if the program is already there.
pub(super) fn attach_first(ifindex: u32, program: BorrowedFd<'_>) -> io::Result<()> {
    change(
        PROG_ATTACH,
        Change {
            ifindex,
            program: program.as_raw_fd().cast_unsigned(),
            flags: BEFORE,
            ..Change::default()
        },
    )
}

/// Whether the program with this ID is attached.
pub(super) fn is_attached(ifindex: u32, id: u32) -> bool {
    query(ifindex).is_ok_and(|(ids, _)| ids.contains(&id))
}

/// Detaches the program with this ID, if it is there.
///
/// Opening another process's program needs `CAP_SYS_ADMIN`, so it is named by its position. The revision makes the kernel refuse if
/// the list has changed in between.
pub(super) fn detach(ifindex: u32, id: u32) {
    const TRIES: usize = 3;
    let attempt = || {
        let (ids, revision) = query(ifindex)?;
        let (flags, relative) = match ids.iter().position(|other| *other == id) {
            None => return Ok(()),
            Some(0) => (BEFORE, 0),
            Some(position) => (AFTER | RELATIVE_IS_ID, ids[position - 1]),
        };
        change(
            PROG_DETACH,
            Change {
                ifindex,
                flags,
                relative,
                revision,
                ..Change::default()
            },
        )
    };
    // A program that stays passes everything once its lease has expired.
    let _detached = (0..TRIES).any(|_| attempt().is_ok());
}

fn change(command: u32, mut request: Change) -> io::Result<()> {
    request.hook = TCX_INGRESS;
    // SAFETY: `Change` has the layout for both commands, and holds no pointer.
    unsafe { bpf(command, &mut request) }
}

/// The IDs of the programs in their order, and the revision of the list.
fn query(ifindex: u32) -> io::Result<(Vec<u32>, u64)> {
    let mut ids = vec![0_u32; MAX_PROGRAMS as usize];
    let mut request = Query {
        ifindex,
        hook: TCX_INGRESS,
        ids: ids.as_mut_ptr().expose_provenance() as u64,
        count: MAX_PROGRAMS,
        ..Query::default()
    };
    // SAFETY: `Query` has the command's layout, and its only pointer has room for `count` IDs.
    unsafe { bpf(PROG_QUERY, &mut request) }?;
    ids.truncate(request.count as usize);
    Ok((ids, request.revision))
}

/// # Safety
/// `T` must be the command's part of `union bpf_attr`, with valid pointers.
unsafe fn bpf<T>(command: u32, request: &mut T) -> io::Result<()> {
    // SAFETY: the kernel accesses only the request and what it points to.
    match unsafe { libc::syscall(libc::SYS_bpf, command, std::ptr::from_mut(request), size_of::<T>()) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

//! `import haproxy`.

mod access;
mod backends;
mod files;
mod listeners;

//! `import haproxy`.

mod access;
mod backends;
mod files;
mod listeners;
mod single_writer;

//! keepalived's VRRP instances and virtual servers.

mod check;
mod return_path;
mod syntax;
mod virtual_server;
mod vrrp;

use crate::report::{Problem, Report, Source, is_one_of};
use crate::service::Config;
use crate::tree;

pub(crate) fn translate(report: &Report<'_>, source: &Source, config: &mut Config) -> Result<(), Problem> {
    let mut root = syntax::parse(source)?;
    tree::expand(report, &mut root, syntax::parse, "", 0)?;
    syntax::substitute(&mut root)?;
    for block in &root.children {
        let title = block.words.join(" ");
        let result = match block.name() {
            "vrrp_instance" => report.attempt(|| vrrp::translate(report, block, config)),
            "virtual_server" => report
                .attempt(|| virtual_server::translate(report, &root, block, config.virtual_server_acl.as_ref()))
                .map(|service| config.services.push(service)),
            // Only what refers to these has an effect.
            name if is_one_of(
                name,
                "global_defs virtual_server_group vrrp_script vrrp_track_file vrrp_track_process track_file",
            ) =>
            {
                Ok(())
            }
            "vrrp_sync_group" => {
                report.warn(block.line, "`vrrp_sync_group` is not translated: addresses move independently, since any node can translate a NAT reply");
                Ok(())
            }
            name if name.starts_with("static_") => {
                report.warn(
                    block.line,
                    format!("`{name}` is not translated; move it to the host's network configuration"),
                );
                Ok(())
            }
            name if is_one_of(name, "SSL bfd_instance garp_group linkbeat_interfaces") => {
                report.skip(block.line, name);
                Ok(())
            }
            name => {
                return Err(Problem::new(
                    block.line,
                    format!("`{name}` is unknown; expected global_defs, vrrp_instance or virtual_server"),
                ));
            }
        };
        if let Err(problem) = result {
            report.leave_out(&title, &problem);
        }
    }
    return_path::apply(report, &root, config);
    Ok(())
}

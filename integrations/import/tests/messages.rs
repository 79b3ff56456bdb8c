//! The diagnostics of a section that is left out, and the keywords of HAProxy 3.

use guideway_import::{File, Format, Import, Options};

use crate::{Files, complete, listen, translate};

fn of_nginx(text: &str) -> Import {
    let file = File {
        name: "nginx.conf",
        bytes: text.as_bytes(),
    };
    guideway_import::import(Format::Nginx, file, &Options::default(), &Files).expect(text)
}

fn says(import: &Import, line: usize, text: &str) -> bool {
    let mut errors = import.diagnostics.iter().filter(|found| found.is_error);
    errors.any(|found| found.line == line && found.message.contains(text))
}

#[test]
fn every_obstacle_is_named_and_nothing_is_called_harmless() {
    let directives = "mode http\noption forwardfor\nhttp-request set-header A b\ntimeout client 1m\nsource 10.0.0.9\nserver a 10.0.0.1:1";
    let import = translate(&listen(directives));
    for (line, text) in [(4, "PROXY protocol"), (5, "needs HTTP"), (7, "source")] {
        assert!(says(&import, line, text), "{line}: {:#?}", import.diagnostics);
    }
    assert!(
        import.diagnostics.iter().all(|found| found.is_error),
        "{:#?}",
        import.diagnostics
    );

    let import =
        of_nginx("stream { server {\nlisten 1;\nproxy_bind 10.0.0.9;\njs_preread a;\nproxy_pass 10.0.0.1:1;\n} }");
    assert!(
        says(&import, 3, "proxy_bind") && says(&import, 4, "js_preread"),
        "{:#?}",
        import.diagnostics
    );
}

#[test]
fn a_rule_that_chooses_a_backend_is_not_called_access_control() {
    let import = translate(&listen(
        "mode http\nuse_backend db if { hdr_beg(host) a }\nserver a 10.0.0.1:1",
    ));
    assert!(says(&import, 4, "hdr_beg(host)"), "{:#?}", import.diagnostics);
    assert!(
        !format!("{:?}", import.diagnostics).contains("access control"),
        "{:#?}",
        import.diagnostics
    );
}

#[test]
fn a_certificate_from_a_variable_is_no_missing_file() {
    let import = of_nginx(
        "stream { server {\nlisten 1 ssl;\nssl_certificate $one;\nssl_certificate_key $one;\nproxy_pass 10.0.0.1:1;\n} }",
    );
    assert!(
        says(&import, 3, "a variable chooses the certificate"),
        "{:#?}",
        import.diagnostics
    );
}

#[test]
fn keywords_of_haproxy_3_are_known() {
    let directives = "option accept-unsafe-violations-in-http-request\nhash-preserve-affinity always\n\
                      server a 10.0.0.1:1 maxconn 9 strict-maxconn\nserver b 10.0.0.2:1 maxconn 9 strict-maxconn";
    let import = complete(&format!("global\nunsetenv A\nresetenv\n{}", listen(directives)));
    let mut warnings = import.diagnostics.iter();
    assert!(
        warnings.any(|found| found.message.contains("assumes `roundrobin`")),
        "{:#?}",
        import.diagnostics
    );
}

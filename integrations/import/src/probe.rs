//! Parts of health checks that several importers build.

use guideway_resources::resource::{
    ActiveHealthCheck, ActiveHealthCheckType, Blob, HealthCheckData, HealthCheckMatch, HealthCheckStep,
    HttpActiveHealthCheck, HttpStatusRange, TcpActiveHealthCheck,
};

pub(crate) fn of_type(check_type: ActiveHealthCheckType) -> ActiveHealthCheck {
    ActiveHealthCheck {
        check_type,
        ..ActiveHealthCheck::default()
    }
}

pub(crate) fn of_steps(steps: Vec<HealthCheckStep>) -> ActiveHealthCheck {
    let mut check = of_type(ActiveHealthCheckType::TCP);
    if !steps.is_empty() {
        check.tcp = Some(TcpActiveHealthCheck {
            steps,
            ..TcpActiveHealthCheck::default()
        });
    }
    check
}

/// Bytes to send, as text if they are printable.
pub(crate) fn data(bytes: &[u8]) -> HealthCheckData {
    let is_printable = (bytes.iter()).all(|byte| byte.is_ascii_graphic() || b" \r\n".contains(byte));
    HealthCheckData {
        text: is_printable.then(|| String::from_utf8_lossy(bytes).into_owned()),
        binary: (!is_printable).then(|| Blob(bytes.to_vec())),
        secret_key_ref: None,
    }
}

pub(crate) fn literal(bytes: &[u8]) -> HealthCheckMatch {
    let HealthCheckData { text, binary, .. } = data(bytes);
    HealthCheckMatch {
        text,
        binary,
        ..HealthCheckMatch::default()
    }
}

pub(crate) fn regex(pattern: &str) -> HealthCheckMatch {
    HealthCheckMatch {
        regex: Some(pattern.to_owned()),
        ..HealthCheckMatch::default()
    }
}

pub(crate) fn send(data: HealthCheckData) -> HealthCheckStep {
    HealthCheckStep {
        send: Some(data),
        ..HealthCheckStep::default()
    }
}

pub(crate) fn expect(matcher: HealthCheckMatch) -> HealthCheckStep {
    HealthCheckStep {
        expect: Some(matcher),
        ..HealthCheckStep::default()
    }
}

/// The steps of an SMTP check that greets with this command.
pub(crate) fn smtp_steps(hello: &str) -> Vec<HealthCheckStep> {
    let positive = || expect(regex("(?m)^2[0-9][0-9][ \\r]"));
    let command = |command: &str| send(data(format!("{command}\r\n").as_bytes()));
    vec![positive(), command(hello), positive(), command("QUIT"), positive()]
}

/// Sets the statuses that pass an HTTP check. Returns false if none does.
pub(crate) fn set_statuses(http: &mut HttpActiveHealthCheck, passes: impl Fn(u16) -> bool) -> bool {
    let mut ranges: Vec<HttpStatusRange> = Vec::new();
    for status in (100..600).filter(|status| passes(*status)) {
        match ranges.last_mut() {
            Some(range) if range.max + 1 == status => range.max = status,
            _ => ranges.push(HttpStatusRange {
                min: status,
                max: status,
            }),
        }
    }
    if ranges.iter().all(|range| range.min == range.max) {
        http.expected_statuses = ranges.iter().map(|range| range.min).collect();
    } else {
        http.expected_status_ranges.clone_from(&ranges);
    }
    !ranges.is_empty()
}

/// Statuses such as `200` and `300-399`.
pub(crate) fn status_ranges<'a>(items: impl Iterator<Item = &'a str>) -> Option<Vec<std::ops::RangeInclusive<u16>>> {
    let range = |item: &str| {
        let (min, max) = item.split_once('-').unwrap_or((item, item));
        Some(min.parse().ok()?..=max.parse().ok()?)
    };
    items.map(range).collect()
}

use guideway_plan::node::Protocol;
use guideway_plan::traffic::{self, RouteName};
use metrics::Recorder;
use metrics_exporter_prometheus::PrometheusBuilder;

use super::object::MAX_LISTENERS;
use super::*;

fn key(name: &'static str, labels: &[(&'static str, &str)]) -> Key {
    let labels = labels.iter().map(|(key, value)| Label::new(*key, (*value).to_owned()));
    Key::from_parts(name, labels.collect::<Vec<_>>())
}

fn of_endpoint(name: &'static str, address: &str) -> Key {
    key(name, &[("route", "shop/web"), ("endpoint", address)])
}

fn of_route(route: &str) -> Key {
    let labels = [
        ("namespace", "edge"),
        ("gateway", "public"),
        ("listener", "tcp"),
        ("route", route),
    ];
    key("sessions_total", &labels)
}

fn page(series: &ObjectSeries) -> String {
    let mut page = String::new();
    series.render(&mut page);
    page
}

fn expire(series: &ObjectSeries, configured: &ConfiguredObjects) {
    let now = Instant::now();
    series.sweep(configured, now);
    series.sweep(configured, now + RETENTION);
}

#[test]
fn series_end_after_their_object_unless_they_are_in_use() {
    let series = ObjectSeries::default();
    let route = RouteName {
        namespace: "shop".to_owned(),
        name: "web".to_owned(),
        protocol: Protocol::Tcp,
    };
    let configured = ConfiguredObjects::with([traffic::Key::Endpoint(route, "10.0.0.1:80".parse().unwrap())]);
    let counter = |address| series.counter(&of_endpoint("attempts_total", address)).unwrap();
    counter("10.0.0.1:80").increment(7);
    counter("10.0.0.2:80").increment(1);
    let held = counter("10.0.0.3:80");
    let active = || series.gauge(&of_endpoint("active", "10.0.0.4:80")).unwrap();
    active().increment(1);
    let shown = || [1, 2, 3, 4].map(|host| page(&series).contains(&format!("10.0.0.{host}:80")));

    series.sweep(&configured, Instant::now());
    assert_eq!(shown(), [true; 4], "a scrape still sees the last values");
    expire(&series, &configured);
    assert_eq!(shown(), [true, false, true, true]);
    drop(held);
    active().decrement(1);
    expire(&series, &configured);
    assert_eq!(
        page(&series),
        "# TYPE attempts_total counter\nattempts_total{route=\"shop/web\",endpoint=\"10.0.0.1:80\"} 7\n\n"
    );
}

#[test]
fn objects_beyond_the_quota_are_summed_until_others_end() {
    let series = ObjectSeries::default();
    let count = |route: &str| series.counter(&of_route(route)).unwrap().increment(1);
    (0..MAX_LISTENERS + 2).for_each(|number| count(&format!("churn/{number}")));
    count("churn/0");
    count("calm/web");
    let text = page(&series);
    assert_eq!(
        text.lines().filter(|line| line.contains("route=")).count(),
        MAX_LISTENERS + 2
    );
    for end in [
        "gateway=\"_other\",listener=\"_other\",route=\"churn/_other\"} 2\n",
        "route=\"churn/0\"} 2\n",
        "route=\"calm/web\"} 1\n",
    ] {
        assert!(text.contains(end), "{end}");
    }
    expire(&series, &ConfiguredObjects::default());
    count("churn/new");
    assert!(page(&series).contains("route=\"churn/new\"} 1\n"));
}

#[test]
fn the_text_is_that_of_the_exporter() {
    let series = ObjectSeries::default();
    let exporter = PrometheusBuilder::new().set_buckets(&SECONDS_BUCKETS).unwrap();
    let exporter = exporter.build_recorder();
    let metadata = metrics::Metadata::new("", metrics::Level::INFO, None);
    let (name, help) = (KeyName::from("took_seconds"), "Two\nlines");
    series.describe(&name, help.into());
    exporter.describe_histogram(name, None, help.into());
    let key = of_endpoint("took_seconds", "a \"quoted\"\nname");
    for histogram in [
        series.histogram(&key).unwrap(),
        exporter.register_histogram(&key, &metadata),
    ] {
        for sample in [0.0, 0.25, 0.5, 3.0, 100.0] {
            histogram.record(sample);
        }
    }
    assert_eq!(page(&series), exporter.handle().render());
}

#[test]
fn series_without_an_object_are_left_to_the_exporter() {
    let series = ObjectSeries::default();
    assert!(series.counter(&key("requests_total", &[("verb", "get")])).is_none());
}

//! docs/metrics.md: what `/metrics` reports on a node that has TLS and a peer in another site.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;

use crate::harness::{Node, folder, free_port, wait_for};
use crate::help::output;
use crate::page::{Page, code, code_list};
use crate::source::{after, between, identifier, literals, read};

const SOURCE: &str = "src/server/metrics/scrape.rs";

#[test]
fn the_page_is_current() {
    let certs = folder();
    let certs = certs.path().to_str().unwrap();
    output(&["certs", "create", "n1", "--dir", certs]);
    let port = free_port();
    let (mut first, mut second) = (Node::new("n1"), Node::new("n2"));
    first.options(&[
        "--site=eu",
        "--tls-mode=optional",
        &format!("--http-port={port}"),
        &format!("--tls-cert-file={certs}/n1.crt"),
        &format!("--tls-key-file={certs}/n1.key"),
        &format!("--tls-ca-file={certs}/ca.crt"),
    ]);
    second.options(&["--site=us"]);
    first.seed(second.cluster_port);
    second.seed(first.cluster_port);
    first.start();
    second.start();
    first.wait_ready();

    // Only samples show the labels, and a few metrics appear a moment after the node is ready.
    let source = read(SOURCE);
    let names: Vec<_> = literals(&source).filter(|text| text.starts_with("peerage_")).collect();
    let rows: Vec<_> = wait_for("a sample of every metric", || {
        let text = scrape(port);
        let is_complete = names.iter().all(|name| text.contains(&format!("# HELP {name} ")));
        is_complete.then(|| text.split("# HELP ").skip(1).map(row).collect())?
    });
    let mut page = Page::new("Metrics");
    page.section(SOURCE, "Reading the metrics");
    page.heading("All metrics");
    page.table(["metric", "type", "labels", "meaning"], rows);
    page.check("docs/metrics.md");
}

fn scrape(port: u16) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// The row of a metric family, if it has a sample.
fn row(family: &str) -> Option<[String; 4]> {
    let name = identifier(family);
    let sample = family.lines().skip(1).find(|line| line.starts_with(name))?;
    let labels: BTreeSet<_> = sample.split(['{', ',']).skip(1).map(identifier).collect();
    let labels = labels.into_iter().filter(|label| !["", "le"].contains(label));
    let kind = between(after(family, "# TYPE "), " ", "\n");
    Some([code(name), kind.to_owned(), code_list(labels), between(family, " ", "\n").to_owned()])
}

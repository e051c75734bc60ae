//! The export that a node runs for `redis-cli --rdb`, as a client of itself.

use std::io::Write;

use tokio::io::DuplexStream;
use tokio::sync::mpsc;

use crate::cli::host::Sockets;
use crate::tools::backup::status::TIMEOUT_MS;
use crate::tools::client::ReadLevel;
use crate::tools::export::rdb::RdbExport;

/// The [`RdbWriter`](peerage_server::RdbWriter) of a node.
pub(super) fn write(node: mpsc::Sender<DuplexStream>, out: &mut dyn Write) -> Result<(), String> {
    let sockets = Sockets::new(&[String::from("this node")], Some(TIMEOUT_MS));
    let mut sockets = sockets.map_err(|why| why.to_string())?;
    sockets.library.connect_in_process(node);
    let mut client = sockets.into_client();
    client.explains_wait = false;
    let export = RdbExport {
        host: client.host.clone(),
        bucket: None,
        level: ReadLevel::default(),
        no_snapshot: false,
        new_streams: false,
        folder: client.host.files.temporary_folder(),
        is_in_node: true,
        warn: &|text| tracing::warn!("RDB file: {text}"),
    };
    // Only a failed transfer tells redis-cli that something is missing.
    let counts = export.write(&mut client, out);
    counts.and_then(|it| it.omissions.verdict()).map_err(|why| why.to_string())
}

//! The settings of `serve` for its HTTP port.

use clap::Args;
use peerage_server::NodeOptions;
use serde::Deserialize;

/// Given as flags, as variables or in the file.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[command(next_help_heading = "HTTP")]
pub(crate) struct HttpSettings {
    /// Port for the HTTP API, the console, metrics and health checks; 0 picks a free port
    /// [default: no HTTP]
    #[arg(long, value_name = "PORT", env = "PEERAGE_HTTP_PORT", hide_env_values = true)]
    http_port: Option<u16>,
    /// Further host names by which browsers and HTTP clients may reach the node, such as that of a
    /// load balancer; addresses, localhost and the advertised host are always allowed
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    #[arg(env = "PEERAGE_HTTP_HOSTS", hide_env_values = true)]
    http_hosts: Option<Vec<String>>,
}

impl HttpSettings {
    /// The names of these settings in the file.
    pub(super) const KEYS: [&str; 2] = ["http_port", "http_hosts"];

    /// Sets in `options` whatever was given.
    pub(super) fn apply(&self, options: &mut NodeOptions) {
        options.http_port = self.http_port.or(options.http_port);
        if let Some(hosts) = &self.http_hosts {
            options.http_hosts.clone_from(hosts);
        }
    }
}

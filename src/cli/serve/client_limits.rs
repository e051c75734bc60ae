//! Client limits: connection counts, timeouts and buffer memory.

use clap::Args;
use peerage_core::config::Config;

use crate::cli::settings::units;

/// Client limits given as flags or environment variables.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Client limits")]
pub(crate) struct ClientSettings {
    /// Maximum client connections, capped by the open-file limit [default: 10000]
    #[arg(long, value_name = "N", env = "PEERAGE_CONNECTIONS_MAX", hide_env_values = true)]
    connections_max: Option<usize>,
    /// Maximum connections per IP address, or per /64 for IPv6 [default: 1000, unlimited for this
    /// machine]
    #[arg(long, value_name = "N", hide_env_values = true)]
    #[arg(env = "PEERAGE_CONNECTIONS_PER_ADDRESS_MAX")]
    connections_per_address_max: Option<usize>,
    /// Timeout for a new connection to start its first request; 0 means none [default: 0]
    #[arg(long, value_name = "MS", env = "PEERAGE_FIRST_REQUEST_MS", hide_env_values = true)]
    #[arg(value_parser = units::milliseconds)]
    first_request_ms: Option<u64>,
    /// Timeout for authentication, if the node requires tokens [default: 10s]
    #[arg(long, value_name = "MS", env = "PEERAGE_AUTH_MS", hide_env_values = true)]
    #[arg(value_parser = units::milliseconds)]
    auth_ms: Option<u64>,
    /// Timeout for receiving a whole request, extended by 1 s per 16 KiB received [default: 30s]
    #[arg(long, value_name = "MS", env = "PEERAGE_REQUEST_MS", hide_env_values = true)]
    #[arg(value_parser = units::milliseconds)]
    request_ms: Option<u64>,
    /// Timeout for a client to read its replies, extended by 1 s per 16 KiB read [default: 30s]
    #[arg(long, value_name = "MS", env = "PEERAGE_UNREAD_MS", hide_env_values = true)]
    #[arg(value_parser = units::milliseconds)]
    unread_ms: Option<u64>,
    /// Memory limit for the buffers of all connections, at least 16MiB. Subscriptions and watched
    /// keys may take half of it [default: 256MiB]
    #[arg(long, value_name = "BYTES", env = "PEERAGE_CLIENT_BYTES_MAX", hide_env_values = true)]
    #[arg(value_parser = units::bytes::<usize>)]
    client_bytes_max: Option<usize>,
}

impl ClientSettings {
    /// Overrides `base` with the settings that were given.
    pub(in crate::cli) fn over(&self, base: Config) -> Config {
        Config {
            connections_max: self.connections_max.unwrap_or(base.connections_max),
            connections_per_address_max: self
                .connections_per_address_max
                .or(base.connections_per_address_max),
            first_request_ms: self.first_request_ms.unwrap_or(base.first_request_ms),
            auth_ms: self.auth_ms.unwrap_or(base.auth_ms),
            request_ms: self.request_ms.unwrap_or(base.request_ms),
            unread_ms: self.unread_ms.unwrap_or(base.unread_ms),
            client_bytes_max: self.client_bytes_max.unwrap_or(base.client_bytes_max),
            ..base
        }
    }
}

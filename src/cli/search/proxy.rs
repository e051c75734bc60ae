//! Chooses the proxy for a download from the environment, as curl does.

use ureq::{Proxy, ProxyProtocol};

use crate::cli::failure::Failure;

/// The proxy for `url`: that of its scheme, or else `all_proxy`. It leaves out what `no_proxy`
/// lists, also after a redirect.
pub(super) fn for_url(url: &str) -> Result<Option<Proxy>, Failure> {
    let is_plain = url.to_ascii_lowercase().starts_with("http://");
    let own = if is_plain { "http_proxy" } else { "https_proxy" };
    let Some((name, value)) = variable(own).or_else(|| variable("all_proxy")) else {
        return Ok(None);
    };
    // The value may hold a password, so messages give only the name.
    let invalid = |_| Failure::Failed(format!("{name} is not the URL of a proxy"));
    let given = Proxy::new(&value).map_err(invalid)?;
    if !matches!(given.protocol(), ProxyProtocol::Http | ProxyProtocol::Https) {
        eprintln!("warning: {name} is ignored, because SOCKS proxies are not supported");
        return Ok(None);
    }
    let mut proxy = Proxy::builder(given.protocol()).host(given.host()).port(given.port());
    if let Some(username) = given.username() {
        proxy = proxy.username(username);
    }
    if let Some(password) = given.password() {
        proxy = proxy.password(password);
    }
    let (_, exempt) = variable("no_proxy").unwrap_or_default();
    for host in exempt.split([',', ' ']).filter(|host| !host.is_empty()) {
        // A domain stands for itself and for its subdomains.
        let domain = host.trim_start_matches('.');
        proxy = proxy.no_proxy(domain).no_proxy(&format!(".{domain}"));
    }
    proxy.build().map(Some).map_err(invalid)
}

/// The name and value of a variable that is set in lower case, or else in upper case.
fn variable(name: &str) -> Option<(String, String)> {
    [name.to_owned(), name.to_ascii_uppercase()].into_iter().find_map(|name| {
        let value = std::env::var(&name).ok().filter(|value| !value.is_empty())?;
        Some((name, value))
    })
}

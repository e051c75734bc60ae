//! Logs under the released targets, which filters such as `PEERAGE_LOG=peerage::server=debug` name.
//!
//! By default `tracing` takes the module path, which in this crate begins with `peerage_server`.

/// Like `tracing::event!`, with the level as a bare word: `log!(WARN, node = name, "text")`.
macro_rules! log {
    ($level:ident, $($event:tt)+) => {{
        const TARGET: &str = $crate::log_target::text(
            &$crate::log_target::of_module::<{ module_path!().len() + 1 }>(module_path!()),
        );
        tracing::event!(target: TARGET, tracing::Level::$level, $($event)+);
    }};
}
pub(crate) use log;

/// The path of a module with `peerage::` in place of `peerage_`, which makes it one byte longer.
pub(crate) const fn of_module<const BYTES: usize>(path: &str) -> [u8; BYTES] {
    let mut target = [0; BYTES];
    let (prefix, rest) = target.split_at_mut("peerage::".len());
    prefix.copy_from_slice(b"peerage::");
    rest.copy_from_slice(path.as_bytes().split_at("peerage_".len()).1);
    target
}

pub(crate) const fn text(target: &[u8]) -> &str {
    match str::from_utf8(target) {
        Ok(text) => text,
        Err(_) => panic!("a module path is UTF-8"),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_filter_on_the_released_target_selects_an_event() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_env_filter("peerage::server=debug")
            .with_ansi(false)
            .with_writer(file.reopen().unwrap())
            .finish();
        tracing::subscriber::with_default(subscriber, || log!(DEBUG, "an event"));
        let line = std::fs::read_to_string(file.path()).unwrap();
        assert!(line.contains(" peerage::server::log_target::tests: an event"), "{line}");
    }
}

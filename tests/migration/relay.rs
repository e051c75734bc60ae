//! Stands between an import and Redis, so that a test can act just before a request.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use super::url;
use crate::harness::RedisServer;

/// The URL of a relay that runs `action` once, before the `nth` pipeline that has `command`.
pub(super) fn before(
    server: &RedisServer,
    (command, mut nth): (&'static str, i32),
    mut action: impl FnMut() + Send + 'static,
) -> String {
    let hook = Arc::new(Mutex::new(move |bytes: &[u8]| {
        if String::from_utf8_lossy(bytes).contains(command) {
            nth -= 1;
            if nth == 0 {
                action();
            }
        }
    }));
    let (listener, far) =
        (TcpListener::bind("127.0.0.1:0").unwrap(), url(server).replace("redis://", ""));
    let url = format!("redis://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for near in listener.incoming() {
            let (near, far) = (near.unwrap(), TcpStream::connect(&far).unwrap());
            let (ends, hook) = ([&far, &near].map(|it| it.try_clone().unwrap()), Arc::clone(&hook));
            thread::spawn(move || pass(ends, |_| {}));
            thread::spawn(move || pass([near, far], |bytes| hook.lock().unwrap()(bytes)));
        }
    });
    url
}

fn pass([mut from, mut to]: [TcpStream; 2], inspect: impl Fn(&[u8])) -> io::Result<()> {
    to.set_nodelay(true)?;
    let mut buffer = vec![0; 1 << 16];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        inspect(&buffer[..count]);
        to.write_all(&buffer[..count])?;
    }
    to.shutdown(Shutdown::Both)
}

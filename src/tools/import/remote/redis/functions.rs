//! Copies the libraries of functions. That comes last, so their changes need not be followed.

use std::collections::BTreeSet;
use std::io;

use super::Redis;
use super::server::{Reply, Server, not_redis};
use crate::tools::import::sink::Sink;

impl Redis {
    pub(super) fn copy_functions(&mut self, sink: &mut Sink<'_, '_>) -> io::Result<()> {
        let mut sources = BTreeSet::new();
        for server in &mut self.servers[..self.primaries] {
            let count = server.retrying(Server::info)?.map(|it| it.size("number_of_libraries"));
            if count == Some(0) {
                continue;
            }
            let listed = server.retrying(|it| it.call(&[b"FUNCTION", b"LIST", b"WITHCODE"]))?;
            if let Reply::Array(libraries) = listed {
                for library in libraries {
                    let fields = library.array()?;
                    let Some(Reply::Text(source)) = Reply::field(&fields, "library_code") else {
                        return Err(not_redis());
                    };
                    sources.insert(source.clone());
                }
            } else if let Some(count) = count {
                sink.put(Err(format!("the libraries of functions ({count}); allow FUNCTION LIST")));
            }
        }
        for source in sources {
            sink.put_library(&source);
        }
        Ok(())
    }
}

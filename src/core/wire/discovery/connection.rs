//! The methods of a connection that depend on its port, or that move its client to another node.

use bytes::Bytes;

use super::{SentinelNews, master};
use crate::api::Port;
use crate::api::audience::Dismissal;
use crate::cluster::View;
use crate::redis::Glob;
use crate::redis::pubsub::{Delivery, Topic};
use crate::redis::sentinel::{SWITCH_MASTER, is_sentinel_topic};
use crate::wire::{Codec, Connection, Gauges, resp};

impl Connection {
    /// Sets the port of a new connection. The shell must then obey [`Connection::is_dismissed`].
    pub fn set_port(&mut self, port: Port) {
        self.session.audience.port = Some(port);
        if port != Port::Client {
            self.codec = Codec::Resp(Box::new(resp::Decoder::new(self.value_bytes_max)));
        }
    }

    /// Whether it is to be closed once its pending calls are answered.
    #[inline]
    pub fn is_dismissed(&self) -> bool {
        self.session.audience.dismissal.is_some()
    }

    /// Whether a message is a keyspace event that its client hears from another node.
    #[inline]
    pub fn hears_elsewhere(&self, delivery: &Delivery, view: &View, gauges: &Gauges) -> bool {
        self.session.audience.port == Some(Port::RedisCluster)
            && resp::own_slots::is_foreign_event(delivery, view, gauges)
    }

    /// Returns the events to which it has subscribed. It may be dismissed afterwards.
    pub fn on_sentinel_news(&mut self, news: &SentinelNews) -> Vec<Delivery> {
        let Codec::Resp(decoder) = &self.codec else { return Vec::new() };
        let moves = news.cut_off_in.as_deref().is_some_and(|layout| {
            self.session.audience.is_sentinel() || master::should_move(&self.session, layout)
        });
        let (audience, mut deliveries) = (&mut self.session.audience, Vec::new());
        for (channel, message) in &news.events {
            for topic in decoder.topics() {
                // On the client port, Lettuce's `*` cannot be told from that of an application.
                let is_meant = audience.is_sentinel()
                    || is_sentinel_topic(topic.name())
                    || news.was_asked && *channel == SWITCH_MASTER;
                if is_meant && covers(topic, channel.as_bytes()) {
                    deliveries.push(Delivery {
                        subscribers: Vec::new(),
                        pattern: topic.is_pattern().then(|| topic.name().clone()),
                        channel: Bytes::from_static(channel.as_bytes()),
                        message: message.clone(),
                        about: None,
                    });
                }
            }
        }
        if moves && decoder.topics().next().is_some() {
            audience.dismissal.get_or_insert(Dismissal::AfterReplies);
        }
        deliveries
    }
}

fn covers(topic: &Topic, channel: &[u8]) -> bool {
    if topic.is_pattern() {
        Glob::new(topic.name()).matches(channel)
    } else {
        topic.name() == channel
    }
}

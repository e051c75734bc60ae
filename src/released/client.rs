//! An async client with failover across several nodes. Every request has one of three outcomes:
//! success, refused (not applied) or unknown.
//!
//! The documentation of [`peerage_client`] has an example and the rules.

pub use peerage_client::{
    Answer, Call, Change, ChangeBatch, Changes, Client, Consistency, Context, Deleted, Error, Hit,
    Hits, Item, Kind, Known, Level, Page, Reason, Record, Refused, Request, RequestId, Scan,
    Siblings, Tls, TypedSiblings, TypedValue, Unknown, ValueCount, ValueType, Written,
    new_request_id,
};

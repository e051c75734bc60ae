//! The `FT` commands, which define and search document indexes (`api/search/documents.rs`).
//!
//! | where | what |
//! | --- | --- |
//! | here | the commands that change an index |
//! | `arguments` | the arguments of `FT.SEARCH` and `FT.AGGREGATE` |
//! | `replies` | the replies of those two, `FT.INFO` and `FT._LIST` |

mod arguments;
pub(super) mod replies;

use super::answer::Body;
use super::plan::{Planner, plain, request};
use crate::api::access::scope::forbidden;
use crate::api::collection::Kind;
use crate::api::search::documents::{
    DocumentChange, DocumentSearch, Edit, Projection, QueryOptions,
};
use crate::api::search::schema::{AttributeKind, IndexSchema, bad, unsupported};
use crate::api::search::{Goal, Search};
use crate::api::{Fault, Op, Request, Session, WriteContext};
use crate::hash::Key;
use crate::limits::SEARCH_HITS_MAX;
use crate::redis::commands::Command;
use crate::redis::eval::Meter;
use crate::redis::json::Path;
use crate::redis::{Arguments, Refusal, syntax_error};
use crate::wire::call::Call;
use crate::wire::call::removal::Removal;
use crate::wire::search;

impl Planner {
    pub(super) fn document_index(
        &self,
        command: &Command,
        arguments: Arguments<'_>,
        session: &Session,
    ) -> Result<Call, Refusal> {
        let (bucket, word) = (arguments.bucket.id(), |index| text(arguments.at(index)));
        let words = |from| (from..arguments.len()).map(word).collect::<Result<Vec<_>, _>>();
        let change = |name, edit| DocumentChange { bucket, name, edit }.into_request();
        let (name, edit) = match command.name {
            "ft._list" => {
                session.access.scope().map_or(Ok(()), |scope| scope.check_bucket(bucket))?;
                return Ok(self.immediate(Body::Indexes(bucket)));
            }
            "ft.search" => {
                let wanted = arguments::of_search(arguments)?;
                let has_fields = wanted.projection != Projection::default();
                let body = Body::Rows { has_fields, shows_scores: wanted.shows_scores };
                return Ok(self.one(find(arguments, wanted, false, session)?, body));
            }
            "ft.aggregate" => {
                let (wanted, plan, has_cursor) = arguments::of_aggregate(arguments)?;
                let body = Body::Aggregated { plan: Box::new(plan), has_cursor };
                return Ok(self.one(find(arguments, wanted, false, session)?, body));
            }
            "ft.info" => {
                let count = find(arguments, all_keys(word(1)?, 0), true, session)?;
                return Ok(self.one(count, Body::IndexInfo));
            }
            "ft.dropindex" if arguments.len() == 3 && arguments.is(2, "dd") => {
                if session.access.scope().is_some() {
                    return Err(forbidden("drop an index").into());
                }
                let page = find(arguments, all_keys(word(1)?, SEARCH_HITS_MAX), false, session)?;
                let delete = Op::Delete { key: Key::plain(""), context: WriteContext::Known };
                let (delete, last) = (plain(delete, session), change(word(1)?, Edit::Drop));
                let removal = Removal::new(arguments.bucket, [page, delete, last]);
                return Ok(self.one(removal.first(), Body::Removal(Box::new(removal))));
            }
            // Some clients send an empty word in place of DD.
            "ft.dropindex" if words(2)?.concat().is_empty() => (word(1)?, Edit::Drop),
            "ft.create" => {
                check_paths(&IndexSchema::parse(bucket, &words(2)?)?)?;
                (word(1)?, Edit::Create(words(2)?))
            }
            "ft.alter" if arguments.is(2, "schema") && arguments.is(3, "add") => {
                let fields = IndexSchema::parse(bucket, &[vec![word(2)?], words(4)?].concat())?;
                check_paths(&fields)?;
                (word(1)?, Edit::AddFields(words(4)?))
            }
            "ft.aliasadd" => (word(2)?, Edit::AddAlias(word(1)?)),
            "ft.aliasupdate" => (word(2)?, Edit::MoveAlias(word(1)?)),
            "ft.aliasdel" => (word(1)?, Edit::DropAlias),
            _ => return Err(syntax_error()),
        };
        Ok(self.one(change(name, edit), Body::Done))
    }
}

/// Fails if a path is malformed, or can select several vectors.
fn check_paths(schema: &IndexSchema) -> Result<(), Refusal> {
    for attribute in &schema.attributes {
        let path = &attribute.identifier;
        if schema.kind != Kind::Json && !path.starts_with('$') {
            continue;
        }
        let is_single = Path::parse(path.as_bytes(), &Meter::default())?.is_single();
        if !is_single && matches!(attribute.kind, AttributeKind::Vector(_)) {
            return Err(unsupported(&format!("the path {path} to several vectors")).into());
        }
    }
    Ok(())
}

fn all_keys(index: String, limit: usize) -> DocumentSearch {
    let (query, page) = ("*".to_owned(), (0, limit));
    let options = QueryOptions { dialect: 2, ..QueryOptions::default() };
    DocumentSearch { index, query, options, page, ..DocumentSearch::default() }
}

fn find(
    arguments: Arguments<'_>,
    wanted: DocumentSearch,
    allow_partial: bool,
    session: &Session,
) -> Result<Request, Fault> {
    let (goal, seen) = (Goal::Documents(Box::new(wanted)), session.witnessed.as_deref());
    let search = search::search(arguments.bucket.id(), goal, None, seen)?;
    Ok(request(Op::Search(Box::new(Search { allow_partial, ..search })), session))
}

fn text(bytes: &[u8]) -> Result<String, Fault> {
    let text = str::from_utf8(bytes).ok().map(str::to_owned);
    text.ok_or_else(|| bad("names, definitions and queries must be UTF-8".to_owned()))
}

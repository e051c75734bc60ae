//! The arguments of `FT.SEARCH` and `FT.AGGREGATE`.

use super::text;
use crate::api::search::documents::{DocumentSearch, Projection, QueryOptions};
use crate::api::search::fields::Sort;
use crate::api::search::schema::unsupported;
use crate::limits::{
    AGGREGATION_BYTES_MAX, DOCUMENT_HITS_MAX, DOCUMENT_QUERY_BYTES_MAX, SEARCH_HITS_DEFAULT,
};
use crate::redis::{Arguments, Refusal, error, not_an_integer, syntax_error};
use crate::search::documents::aggregate::{Aggregation, Expression, Reducer, Step};
use crate::wire::resp::plan::SHOWN_BYTES_MAX;

/// The scorers for which BM25 stands in. redis-py names the last one unasked.
const SCORERS: [&str; 3] = ["bm25", "bm25std", "tfidf"];

/// The arguments from an index on.
struct Rest<'a>(Arguments<'a>, usize);

pub(super) fn of_search(arguments: Arguments<'_>) -> Result<DocumentSearch, Refusal> {
    let (mut rest, mut search) = begin(arguments)?;
    let (mut has_content, mut fields) = (true, None);
    while let Some(option) = rest.option(&mut search)? {
        match option.as_str() {
            "NOCONTENT" => has_content = false,
            "WITHSCORES" => search.shows_scores = true,
            "LIMIT" => search.page = (rest.number()?, rest.number()?),
            "RETURN" => fields = Some(rest.fields()?),
            "SORTBY" => {
                let (field, is_descending) = rest.order()?;
                search.sort = Some(Sort { field: Some(field), is_descending });
            }
            _ => return Err(unsupported(&format!("the option {option} of FT.SEARCH")).into()),
        }
    }
    if search.page.0.saturating_add(search.page.1) > DOCUMENT_HITS_MAX {
        return Err(error(&format!("OFFSET and LIMIT together exceed {DOCUMENT_HITS_MAX}")));
    }
    if has_content {
        let is_whole = fields.is_none();
        search.projection =
            Projection { has_distance: is_whole, is_whole, fields: fields.unwrap_or_default() };
    }
    Ok(search)
}

/// Also returns whether the client asks for a cursor.
pub(super) fn of_aggregate(
    arguments: Arguments<'_>,
) -> Result<(DocumentSearch, Aggregation, bool), Refusal> {
    let (mut rest, mut search) = begin(arguments)?;
    let (mut plan, mut fields, mut has_cursor, mut bytes) =
        (Aggregation::default(), Vec::new(), false, 0);
    while let Some(option) = rest.option(&mut search)? {
        let start = rest.1 - 1;
        match option.as_str() {
            "ADDSCORES" => plan.adds_scores = true,
            "LOAD" if rest.take("*") => plan.loads_all = true,
            "LOAD" => fields.extend(rest.fields()?),
            "WITHCURSOR" => has_cursor = true,
            // The first reply has all rows.
            "COUNT" | "MAXIDLE" if has_cursor => _ = rest.number::<u64>()?,
            _ => plan.steps.push(rest.step(&option)?),
        }
        bytes += rest.bytes_from(start);
        if bytes > AGGREGATION_BYTES_MAX {
            return Err(error(&format!("the steps may have {AGGREGATION_BYTES_MAX} bytes")));
        }
    }
    plan.loaded = fields.iter().map(|(_, name)| name.clone()).collect();
    let unloaded = plan.inputs().into_iter().filter(|it| plan.loaded.iter().all(|own| own != it));
    fields.extend(unloaded.map(|name| (name.to_owned(), name.to_owned())));
    search.projection = Projection { has_distance: true, is_whole: plan.loads_all, fields };
    (search.page, search.shows_scores) = ((0, DOCUMENT_HITS_MAX), plan.adds_scores);
    search.needs_all = true;
    Ok((search, plan, has_cursor))
}

/// Reads the index and the query.
fn begin(arguments: Arguments<'_>) -> Result<(Rest<'_>, DocumentSearch), Refusal> {
    if Rest(arguments, arguments.len()).bytes_from(1) > DOCUMENT_QUERY_BYTES_MAX {
        return Err(error(&format!("the arguments may have {DOCUMENT_QUERY_BYTES_MAX} bytes")));
    }
    let mut rest = Rest(arguments, 1);
    let search = DocumentSearch {
        index: rest.text()?,
        query: rest.text()?,
        options: QueryOptions { dialect: 1, ..QueryOptions::default() },
        page: (0, SEARCH_HITS_DEFAULT),
        ..DocumentSearch::default()
    };
    Ok((rest, search))
}

impl Rest<'_> {
    /// Reads the options that both commands have, and returns the name of the next other one.
    fn option(&mut self, search: &mut DocumentSearch) -> Result<Option<String>, Refusal> {
        let (arguments, options) = (self.0, &mut search.options);
        while self.1 < arguments.len() {
            let option = arguments.shown(self.next()?, SHOWN_BYTES_MAX).to_ascii_uppercase();
            match option.as_str() {
                "VERBATIM" => options.is_verbatim = true,
                "NOSTOPWORDS" => options.keeps_stop_words = true,
                // The count is always exact.
                "WITHCOUNT" | "WITHOUTCOUNT" => {}
                // A search has its usual timeout, and never returns a part of its result.
                "TIMEOUT" => _ = self.number::<u64>()?,
                "SCORER" if SCORERS.iter().any(|name| self.take(name)) => {}
                "SCORER" => return Err(unsupported(&format!("SCORER {}", self.text()?)).into()),
                "DIALECT" => match self.number()? {
                    dialect @ 1..=4 => options.dialect = dialect,
                    _ => return Err(error("DIALECT must be from 1 to 4")),
                },
                "PARAMS" => {
                    for _ in 0..self.number::<usize>()?.div_ceil(2) {
                        options.parameters.insert(self.text()?, arguments.bytes(self.next()?));
                    }
                }
                _ => return Ok(Some(option)),
            }
        }
        Ok(None)
    }

    fn step(&mut self, name: &str) -> Result<Step, Refusal> {
        let expression = |text: &str| Expression::parse(text).map_err(|why| error(&why));
        Ok(match name {
            "APPLY" => {
                let text = self.text()?;
                Step::Apply(expression(&text)?, if self.take("as") { self.text()? } else { text })
            }
            "FILTER" => Step::Filter(expression(&self.text()?)?),
            "SORTBY" => Step::Sort(self.list(Self::order)?),
            "MAX" => Step::Limit(0, self.number()?),
            "LIMIT" => Step::Limit(self.number()?, self.number()?),
            "GROUPBY" => {
                let (fields, mut reducers) = (self.list(Self::field)?, Vec::new());
                while self.take("reduce") {
                    reducers.push(self.reducer()?);
                }
                Step::Group(fields, reducers)
            }
            _ => return Err(unsupported(&format!("the option {name} of FT.AGGREGATE")).into()),
        })
    }

    fn reducer(&mut self) -> Result<(Reducer, Option<String>, String), Refusal> {
        let Some((function, reducer)) = Reducer::NAMES.into_iter().find(|it| self.take(it.0))
        else {
            return Err(unsupported(&format!("the reducer {}", self.text()?)).into());
        };
        let mut fields = self.list(Self::field)?;
        if fields.len() != usize::from(reducer != Reducer::Count) {
            return Err(error(&format!("wrong number of arguments for the reducer {function}")));
        }
        let generated = format!("__generated_alias{function}{}", fields.concat().to_lowercase());
        Ok((reducer, fields.pop(), if self.take("as") { self.text()? } else { generated }))
    }

    /// Reads what follows `RETURN` or `LOAD`: fields, each with its name in the reply.
    fn fields(&mut self) -> Result<Vec<(String, String)>, Refusal> {
        self.list(|rest| {
            let field = rest.field()?;
            Ok((field.clone(), if rest.take("as") { rest.text()? } else { field }))
        })
    }

    /// A field, and whether it is descending.
    fn order(&mut self) -> Result<(String, bool), Refusal> {
        Ok((self.field()?, !self.take("asc") && self.take("desc")))
    }

    /// Reads a count, and items that take so many arguments together.
    fn list<T>(&mut self, item: fn(&mut Self) -> Result<T, Refusal>) -> Result<Vec<T>, Refusal> {
        let count: usize = self.number()?;
        let (end, mut items) = (self.1.saturating_add(count), Vec::new());
        while self.1 < end {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn field(&mut self) -> Result<String, Refusal> {
        Ok(self.text()?.trim_start_matches('@').to_owned())
    }

    fn next(&mut self) -> Result<usize, Refusal> {
        self.1 += 1;
        if self.1 <= self.0.len() { Ok(self.1 - 1) } else { Err(syntax_error()) }
    }

    fn take(&mut self, word: &str) -> bool {
        let is_next = self.1 < self.0.len() && self.0.is(self.1, word);
        self.1 += usize::from(is_next);
        is_next
    }

    fn text(&mut self) -> Result<String, Refusal> {
        let index = self.next()?;
        Ok(text(self.0.at(index))?)
    }

    fn number<T: TryFrom<i64>>(&mut self) -> Result<T, Refusal> {
        let index = self.next()?;
        self.0.number(index).ok_or_else(not_an_integer)
    }

    /// The size of the arguments that were read from `start` on. An empty one counts too.
    fn bytes_from(&self, start: usize) -> usize {
        (start..self.1).map(|index| self.0.at(index).len() + 1).sum()
    }
}

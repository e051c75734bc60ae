//! Search by words, by fields and by meaning (docs/search.md).

use std::collections::BTreeMap;

use super::{Answer, Call, Client, Request};

/// The results of a search.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Hits {
    /// The best matches, best first.
    pub hits: Vec<Hit>,
    /// The number of matches, including those beyond the limit.
    pub total: u64,
    /// Values that are not indexed because they are not UTF-8.
    pub skipped: u64,
    /// In a search by meaning: values that could not be compared because they have no vector yet.
    pub unembedded: u64,
    /// Partitions that were not searched; empty without [`Request::allow_partial`].
    pub missing: Vec<u16>,
    /// Mistakes in the query that were tolerated.
    pub warnings: Vec<String>,
    /// What [`Request::after`] takes to get the next page; `None` on the last one.
    pub cursor: Option<String>,
    /// For each field of [`Request::count_by`], its values with the most frequent first.
    pub counts: BTreeMap<String, Vec<ValueCount>>,
}

/// A value of a field, and the number of matches that have it.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
#[non_exhaustive]
pub struct ValueCount {
    /// The value, as text.
    pub value: String,
    /// The number of matches.
    pub count: u64,
}

/// A value that matches a search.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Hit {
    /// Its key.
    pub key: Vec<u8>,
    /// The value, as a read returned it during the search.
    pub value: Vec<u8>,
    /// BM25 for words, the cosine for meaning, and 0 to 1 for both together. Higher is better.
    pub score: f64,
    /// A short part of the value.
    pub snippet: String,
    /// The start and end of each match in the snippet, counted in characters.
    pub highlights: Vec<(usize, usize)>,
}

impl Client {
    /// Finds values that contain all words of the query. It may also use `OR`, `NOT`, brackets,
    /// `"phrases"`, `prefix*` and conditions on fields like `city:London size:>9`.
    ///
    /// ```no_run
    /// # use peerage_client::Client;
    /// # async fn example(mut client: Client) -> Result<(), peerage_client::Error> {
    /// for hit in client.search("fox NOT dog").limit(5).await?.hits {
    ///     println!("{:.2} {}", hit.score, hit.snippet);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn search(&mut self, query: &str) -> Request<'_, Hits> {
        self.find(Call::read("SEARCH").text("query", query))
    }

    /// Finds values that contain exactly these words, in this order.
    pub fn search_phrase(&mut self, phrase: &str) -> Request<'_, Hits> {
        self.find(Call::read("SEARCH_PHRASE").text("phrase", phrase))
    }

    /// Finds values with a word that begins with `prefix`.
    pub fn search_prefix(&mut self, prefix: &str) -> Request<'_, Hits> {
        self.find(Call::read("SEARCH_PREFIX").text("prefix", prefix))
    }

    /// Finds the values whose meaning is closest to the query.
    pub fn search_semantic(&mut self, query: &str) -> Request<'_, Hits> {
        self.find(Call::read("SEARCH_SEMANTIC").text("query", query))
    }

    /// Ranks values by both their words and their meaning.
    pub fn search_hybrid(&mut self, query: &str) -> Request<'_, Hits> {
        self.find(Call::read("SEARCH").text("query", query).text("mode", "hybrid"))
    }

    /// Finds the values whose meaning is closest to the value of `key`; none if that is absent.
    pub fn find_similar(&mut self, key: impl AsRef<[u8]>) -> Request<'_, Hits> {
        self.find(Call::read("FIND_SIMILAR").bytes(&[("key", key.as_ref())]))
    }

    fn find(&mut self, call: Call) -> Request<'_, Hits> {
        Request::new(self, call, Answer::hits)
    }
}

impl Request<'_, Hits> {
    /// Returns at most this many hits, 1 to 1,000. The default is 10.
    pub fn limit(self, limit: u32) -> Self {
        self.with(|call| call.number("limit", u64::from(limit)))
    }

    /// Searches every write that a read at the same level would see. This is the default.
    pub fn fresh(self) -> Self {
        self.with(|call| call.json("fresh", "true"))
    }

    /// Takes the indexes as they are, although they may lack writes from outside the session.
    pub fn stale(self) -> Self {
        self.with(|call| call.json("fresh", "false"))
    }

    /// Leaves out what cannot be searched, instead of failing.
    pub fn allow_partial(self) -> Self {
        self.with(|call| call.json("allow_partial", "true"))
    }

    /// Keeps only the values that match this query too, such as `section:games size:>1000`.
    pub fn filter(self, query: &str) -> Self {
        self.refined(query.trim().is_empty(), |call| call.text("filter", query))
    }

    /// Sorts the hits by a field, or by `_key`, instead of by score. `-size` is descending.
    pub fn sort(self, field: &str) -> Self {
        self.refined(field.is_empty(), |call| call.text("sort", field))
    }

    /// Continues the same search after the page that had this [`Hits::cursor`].
    pub fn after(self, cursor: &str) -> Self {
        self.with(|call| call.text("cursor", cursor))
    }

    /// Counts the matches for each value of these fields, in [`Hits::counts`].
    pub fn count_by(self, fields: &[&str]) -> Self {
        let list = serde_json::json!(fields).to_string();
        self.refined(fields.is_empty(), |call| call.json("count_by", &list))
    }

    /// In a search by meaning: the lowest cosine that counts as a match, from -1 to 1.
    pub fn threshold(self, cosine: f64) -> Self {
        // As text if it is not finite: JSON has no such number, and the node says what is wrong.
        let number = serde_json::Number::from_f64(cosine);
        let json = number.map_or_else(|| format!("\"{cosine}\""), |number| number.to_string());
        self.with(|call| call.json("threshold", &json))
    }

    /// Adds an option, unless it is empty.
    fn refined(self, is_empty: bool, option: impl FnOnce(Call) -> Call) -> Self {
        if is_empty { self } else { self.with(option) }
    }
}

impl Answer {
    /// The results in a reply to a search.
    pub fn hits(&self) -> Result<Hits, String> {
        if self.is_not_found() {
            return Ok(Hits::default());
        }
        let hit = |hit: &Self| {
            let bytes =
                |name| self.decoded(hit.raw(name).ok_or_else(|| format!("it has no {name}"))?);
            Ok(Hit {
                key: bytes("key")?,
                value: bytes("value")?,
                score: hit.parsed("score").ok_or("it has no score")?,
                snippet: hit.text("snippet").unwrap_or_default(),
                highlights: hit.parsed("highlights").unwrap_or_default(),
            })
        };
        let hits = self.objects("hits").ok_or("it has no hits")?;
        Ok(Hits {
            hits: hits.iter().map(hit).collect::<Result<_, String>>()?,
            total: self.number("total").ok_or("it has no total")?,
            skipped: self.number("skipped").unwrap_or(0),
            unembedded: self.number("unembedded").unwrap_or(0),
            missing: self.parsed("missing").unwrap_or_default(),
            warnings: self.parsed("warnings").unwrap_or_default(),
            cursor: self.text("cursor"),
            counts: self.parsed("counts").unwrap_or_default(),
        })
    }

    fn parsed<T: serde::de::DeserializeOwned>(&self, name: &str) -> Option<T> {
        serde_json::from_str(self.raw(name)?.get()).ok()
    }
}

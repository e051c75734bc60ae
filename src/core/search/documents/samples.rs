//! An index, its documents and queries, for the tests and as the first inputs of the fuzzer.

pub(super) const SCHEMA: &str = "ON JSON SCHEMA $.title AS title TEXT $.code AS code TEXT NOSTEM \
                      $.tags AS tags TAG $.price AS price NUMERIC \
                      $.v AS v VECTOR FLAT 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2";

pub(super) const DOCUMENTS: [&str; 4] = [
    r#"{"title":"The running foxes","code":"user_1","tags":["Red","a-b c"],"price":5,"v":[1,0]}"#,
    r#"{"title":"A quick dog","code":"user","tags":"blue","price":[-2.5,40],"v":[3,4]}"#,
    r#"{"title":"dog and fox","code":"running","tags":[true,""],"price":null}"#,
    r#"{"title":"wrong","price":"5"}"#,
];

/// Queries in dialect 2, each with the documents that it finds.
pub(super) const QUERIES: [(&str, &str); 31] = [
    ("*", "012"),
    ("fox", "02"),
    ("the dog", "12"),
    ("the", ""),
    ("run", "0"),
    ("running", "02"),
    ("@code:user", "1"),
    ("@code:user_1", "0"),
    ("@code:us*", "01"),
    ("@title|code:(running -dog)", "0"),
    ("@title:quick dog | fox", "012"),
    ("\"quick dog\"", "1"),
    ("\"dog quick\"", ""),
    ("-dog fox", "0"),
    ("~dog fox", "02"),
    ("@tags:{red | BLUE}", "01"),
    (r"@tags:{a\-b c}", "0"),
    ("@tags:{\"a-b c\"}", "0"),
    ("@tags:{$colour}", "1"),
    ("@tags:{bl*|*ed}", "01"),
    ("@tags:{*u*}", "12"),
    ("@tags:{\"\"}", "2"),
    ("(-@tags:{true})", "01"),
    ("@price:[5 5]", "0"),
    ("@price:[(5 +inf]", "1"),
    ("@price:[-inf, (-2.5]", ""),
    ("@price:[-$five 0]", "1"),
    ("@price!=5", "12"),
    ("ismissing(@price)", "2"),
    ("@v:[VECTOR_RANGE 1 $v]=>{$YIELD_DISTANCE_AS: d; $EPSILON: 0.1} fox", "0"),
    ("(dog)=>[KNN $five @v $v EF_RUNTIME 10 AS d]", "1"),
];

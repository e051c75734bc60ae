//! Small JSON and CSV files, for the tests and as the first inputs of the fuzzer.

pub(super) const SAMPLES: [&str; 10] = [
    "{\"a\":\"x,}\",\n\"b\":{\"n\":[1,2]},\"c\":null}",
    "{\"id\":1,\"name\":\"Ada\"}\n{\"id\":\"b\",\"tags\":[1]}\n",
    "id,name,,city\n1,Ada,x,\"London\"\n",
    "{\"key\":\"a\",\"value\":\"x\\u00e9\",\"ttl\":60}\n{\"key\":1,\"value\":{\"n\":[1.5]}}\n",
    "{\"key\":\"YQ==\",\"value\":\"Yg==\",\"encoding\":\"base64\",\"bucket\":\"b\"}\n",
    "[\n{\"key\":\"h\",\"type\":\"hash\",\"value\":{\"f\":\"v\"}},\n{\"key\":\"]\",\"value\":2}\n]",
    "{\n\"key\":\"a\",\n\"value\":\"}\"\n}\n{\"key\":\"s\",\"type\":\"set\",\"value\":[\"m\"]}",
    "key,value,ttl,bucket,encoding\r\na,\"1\n\"\"2\",60,carts\r\n\r\nYQ==,Yg==,1.5,,base64\r\n",
    "\u{feff}sep=;\n\"Q3\" report;\n VALUE ;Key;note\n\"x;\";a;\n\u{1f980};\u{e9}",
    "key\tvalue\na\t\"b\"\n",
];

"""What the libraries of documents.sh do. No test waits between its writes and its searches."""

import operator
import os
import struct
import unittest
from typing import Annotated, TypedDict

from langchain_core.embeddings import Embeddings
from langchain_core.outputs import Generation
from langchain_redis import (
    RedisCache,
    RedisChatMessageHistory,
    RedisSemanticCache,
    RedisVectorStore,
)
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore
from redis_om import Field, HashModel, JsonModel, Migrator
from redisvl.extensions.router import Route, SemanticRouter
from redisvl.index import SearchIndex
from redisvl.query import (
    AggregateHybridQuery,
    CountQuery,
    FilterQuery,
    TextQuery,
    VectorQuery,
    VectorRangeQuery,
)
from redisvl.query.filter import Num, Tag, Text
from redisvl.utils.vectorize import CustomVectorizer

URL = os.environ["REDIS_OM_URL"]
PRODUCTS = [
    ("kettle", "boils water quickly", 90, [1, 0, 0]),
    ("tea-pot", "keeps water hot", 20, [0.9, 0.1, 0]),
    ("boots", "keep feet dry", 30, [0, 0, 1]),
]


class Letters(Embeddings):
    """Counts letters. The vectors are as long as real ones, so their hashes are paged."""

    def embed_query(self, text):
        return [float(text.count(chr(code))) for code in range(1536)]

    def embed_documents(self, texts):
        return [self.embed_query(text) for text in texts]


def names(hits):
    return [hit["name"] for hit in hits]


class RedisVl(unittest.TestCase):
    def check(self, storage, encode):
        vector = {"dims": 3, "algorithm": "hnsw", "distance_metric": "cosine"}
        fields = [
            {"name": "name", "type": "tag"},
            {"name": "about", "type": "text"},
            {"name": "price", "type": "numeric"},
            {"name": "e", "type": "vector", "attrs": vector},
        ]
        header = {"name": storage, "prefix": storage, "storage_type": storage}
        index = SearchIndex.from_dict({"index": header, "fields": fields}, redis_url=URL)
        index.create()
        keys = index.load(
            [{"name": n, "about": a, "price": p, "e": encode(e)} for n, a, p, e in PRODUCTS]
        )
        index = SearchIndex.from_existing(storage, redis_url=URL)
        shown = {"return_fields": ["name"]}
        cheap = VectorQuery([1, 0, 0], "e", filter_expression=Num("price") < 50, **shown)
        self.assertEqual(names(index.query(cheap)), ["tea-pot", "boots"])
        near = VectorRangeQuery([1, 0, 0], "e", distance_threshold=0.1, **shown)
        self.assertEqual(names(index.query(near)), ["kettle", "tea-pot"])
        tagged = FilterQuery((Tag("name") == "tea-pot") | (Text("about") % "feet"), **shown)
        self.assertEqual(names(index.query(tagged.sort_by("price"))), ["tea-pot", "boots"])
        words = TextQuery("hot water", "about", stopwords=None, **shown)
        self.assertEqual(names(index.query(words)), ["tea-pot", "kettle"])
        self.assertEqual(index.query(CountQuery(Tag("name") != "boots")), 2)
        hybrid = AggregateHybridQuery("hot", "about", [1, 0, 0], "e", stopwords=None, **shown)
        self.assertEqual(names(index.query(hybrid)), ["tea-pot", "kettle", "boots"])
        index.update_by_filter(Num("price") < 50, {"price": 25})
        self.assertEqual(index.query(CountQuery(Num("price") == 25)), 2)
        index.delete()
        self.assertEqual((index.exists(), index.client.exists(*keys)), (False, 0))

    def test_hashes(self):
        self.check("hash", lambda numbers: struct.pack("<3f", *numbers))

    def test_json(self):
        self.check("json", list)

    def test_the_router(self):
        routes = [
            Route(name="fruit", references=["banana", "bananas"], distance_threshold=0.3),
            Route(name="tool", references=["screwdriver"], distance_threshold=0.3),
        ]
        vectorizer = CustomVectorizer(Letters().embed_query)
        router = SemanticRouter("routes", routes, vectorizer, redis_url=URL)
        self.assertEqual([router(it).name for it in ("a banana", "zzz")], ["fruit", None])


class RedisOm(unittest.TestCase):
    def check(self, model):
        Migrator().run()
        for name, about, price, _ in PRODUCTS:
            model(name=name, about=about, price=price).save()
        cases = [
            (model.price < 50, ["tea-pot", "boots"]),
            ((model.name == "tea-pot") | (model.price > 50), ["tea-pot", "kettle"]),
            (~(model.name << ["boots", "kettle"]) & (model.price >= 20), ["tea-pot"]),
            (model.name.endswith("ts"), ["boots"]),
            (model.about % "keeping", ["tea-pot", "boots"]),
        ]
        for condition, expected in cases:
            found = model.find(condition).sort_by("price").all()
            self.assertEqual([it.name for it in found], expected)
        self.assertEqual(model.find(model.price < 50).delete(), 2)
        self.assertEqual(model.find().count(), 1)

    def test_json(self):
        class Product(JsonModel, index=True):
            name: str = Field(index=True)
            about: str = Field(index=True, full_text_search=True)
            price: int = Field(index=True, sortable=True)

        self.check(Product)

    def test_hashes(self):
        class Article(HashModel, index=True):
            name: str = Field(index=True)
            about: str = Field(index=True, full_text_search=True)
            price: int = Field(index=True, sortable=True)

        self.check(Article)


class LangGraph(unittest.TestCase):
    def test_a_thread_resumes_from_its_checkpoint(self):
        class State(TypedDict):
            said: Annotated[list, operator.add]

        graph = StateGraph(State)
        graph.add_node("bot", lambda state: {"said": ["hello"]})
        graph.add_edge(START, "bot")
        thread = {"configurable": {"thread_id": "a-1"}}
        with RedisSaver.from_conn_string(URL) as saver:
            saver.setup()
            app = graph.compile(checkpointer=saver)
            app.invoke({"said": ["a"]}, thread)
            said = app.invoke({"said": ["b"]}, thread)["said"]
            self.assertEqual(said, ["a", "hello", "b", "hello"])
            lengths = [len(it.values["said"]) for it in app.get_state_history(thread)]
            self.assertEqual(lengths, [4, 3, 2, 2, 1, 0])
            saver.delete_thread("a-1")
            self.assertEqual(list(saver.list(thread)), [])

    def test_the_store_finds_memories_within_their_namespace(self):
        index = {"dims": 1536, "embed": Letters(), "fields": ["text"]}
        with RedisStore.from_conn_string(URL, index=index) as store:
            store.setup()
            store.put(("user_1",), "food", {"text": "pizza"})
            store.put(("user_1",), "sport", {"text": "tennis"})
            store.put(("user_2",), "food", {"text": "pizzas"})
            self.assertEqual(store.get(("user_2",), "food").value, {"text": "pizzas"})
            self.assertIsNone(store.get(("user",), "food"))
            found = store.search(("user_1",), query="pizzas")
            self.assertEqual([it.value["text"] for it in found], ["pizza", "tennis"])


class LangChain(unittest.TestCase):
    def test_the_vector_store(self):
        schema = [{"name": "kind", "type": "tag"}]
        store = RedisVectorStore(Letters(), redis_url=URL, index_name="v", metadata_schema=schema)
        kinds = [{"kind": kind} for kind in ("fruit", "fruit", "tool")]
        store.add_texts(["banana", "cherry", "bandsaw"], kinds)
        found = store.similarity_search("bananas", k=2)
        self.assertEqual([it.page_content for it in found], ["banana", "bandsaw"])
        found = store.similarity_search_with_score("bandsaw", filter=Tag("kind") == "fruit")
        self.assertEqual([it.page_content for it, _ in found], ["banana", "cherry"])

    def test_the_caches(self):
        caches = [
            (RedisCache(redis_url=URL), "what is the capital"),
            (RedisSemanticCache(Letters(), redis_url=URL), "what is the capital?"),
        ]
        for cache, asked in caches:
            cache.update("what is the capital", "model", [Generation(text="Paris")])
            self.assertEqual(cache.lookup(asked, "model")[0].text, "Paris")
            self.assertIsNone(cache.lookup("zzz", "model"))
            cache.clear()
            self.assertIsNone(cache.lookup(asked, "model"))

    def test_the_chat_history(self):
        history = RedisChatMessageHistory("chat-1", redis_url=URL)
        history.add_user_message("hello")
        history.add_ai_message("good day")
        self.assertEqual([it.content for it in history.messages], ["hello", "good day"])
        history.clear()
        self.assertEqual(history.messages, [])


if __name__ == "__main__":
    unittest.main()

"""A `model_dir` is run as its files say, or refused. The models here are tiny and random."""

import json
import math
import random
import struct
import tempfile
from pathlib import Path

from harness import wait_for
from harness.case import Case

WORDS = ["[PAD]", "[UNK]", "[CLS]", "[SEP]", "red", "fox"]
CONFIG = {
    "model_type": "bert",
    "vocab_size": len(WORDS),
    "hidden_size": 8,
    "intermediate_size": 8,
    "max_position_embeddings": 16,
    "num_hidden_layers": 1,
    "num_attention_heads": 2,
    "type_vocab_size": 1,
    "hidden_act": "gelu",
    "layer_norm_eps": 1e-12,
}
TOKENIZER = {
    "version": "1.0",
    "added_tokens": [],
    "pre_tokenizer": {"type": "BertPreTokenizer"},
    "post_processor": {"type": "BertProcessing", "cls": ["[CLS]", 2], "sep": ["[SEP]", 3]},
    "model": {
        "type": "WordPiece",
        "unk_token": "[UNK]",
        "continuing_subword_prefix": "##",
        "max_input_chars_per_word": 100,
        "vocab": {word: number for number, word in enumerate(WORDS)},
    },
}
POOLING, SENTENCE = "1_Pooling/config.json", "sentence_bert_config.json"


def weights():
    tables = {"word": len(WORDS), "position": 16, "token_type": 1}
    shapes = {f"embeddings.{name}_embeddings.weight": [rows, 8] for name, rows in tables.items()}
    outputs = ["output.dense", "output.LayerNorm"]
    attention = [f"attention.{it}" for it in ["self.query", "self.key", "self.value", *outputs]]
    layer = [f"encoder.layer.0.{it}" for it in [*attention, "intermediate.dense", *outputs]]
    for name in ["embeddings.LayerNorm", *layer]:
        shapes |= {f"{name}.weight": [8] if "Norm" in name else [8, 8], f"{name}.bias": [8]}
    header, data, numbers = {}, b"", random.Random(1)
    for name, shape in shapes.items():
        start = len(data)
        data += b"".join(struct.pack("<f", numbers.uniform(-1, 1)) for _ in range(math.prod(shape)))
        header[name] = {"dtype": "F32", "shape": shape, "data_offsets": [start, len(data)]}
    text = json.dumps(header).encode()
    return struct.pack("<Q", len(text)) + text + data


def config(**changes):
    return {"config.json": CONFIG | changes}


class ModelSettings(Case):
    def start(self, files):
        """A node whose model has these files besides, or in place of, the usual ones."""
        folder = Path(tempfile.mkdtemp(dir=self.folder))
        (folder / "1_Pooling").mkdir()
        (folder / "model.safetensors").write_bytes(weights())
        for name, content in (config() | {"tokenizer.json": TOKENIZER} | files).items():
            (folder / name).write_text(json.dumps(content))
        (node,) = self.cluster(1, "--model-dir", folder)
        self.addCleanup(node.kill)
        return node

    def embed(self, node, text="red fox"):
        reply = node.ask("EMBEDDING", text=text, timeout_ms=30_000)
        self.assertTrue(reply["ok"], reply)
        return reply["embedding"]

    def test_what_the_encoder_cannot_run_is_refused(self):
        for files, reason in [
            (config(model_type="xlm-roberta"), "xlm-roberta"),
            (config(is_decoder=True), "is_decoder"),
            (config(position_embedding_type="relative_key"), "relative_key"),
            (config(hidden_act="silu"), "silu"),
            ({POOLING: {"pooling_mode_max_tokens": True}}, "max_tokens"),
            ({"modules.json": [{"type": "sentence_transformers.models.Dense"}]}, "Dense"),
            ({"modules.json": [{"type": "Pooling", "path": "1_Pooling"}]}, "is missing"),
            ({"config_sentence_transformers.json": {"default_prompt_name": "query"}}, "prompt"),
        ]:
            reply = self.start(files).ask("EMBEDDING", text="red", timeout_ms=30_000)
            self.assertEqual(reply.get("code"), "not_supported", files)
            self.assertIn(reason, reply["error"])

    def test_the_activation_the_case_and_the_length_are_those_of_the_files(self):
        plain = self.start({})
        vector = self.embed(plain)
        self.assertNotEqual(self.embed(plain, "red fox fox"), vector)
        approximate = self.embed(self.start(config(hidden_act="gelu_new")))
        self.assertLess(math.dist(approximate, vector), 0.01)
        short = self.start({SENTENCE: {"max_seq_length": 4, "do_lower_case": True}})
        self.assertEqual(self.embed(short, "RED fox fox"), vector)
        truncation = {"max_length": 4, "strategy": "LongestFirst", "stride": 0}
        short = self.start({"tokenizer.json": TOKENIZER | {"truncation": truncation}})
        self.assertEqual(self.embed(short, "red fox fox"), vector)

    def test_cls_pooling_takes_the_first_token(self):
        # Without layers, the output for the first token is the same for every text.
        bare = config(num_hidden_layers=0)
        mean, cls = self.start(bare), self.start(bare | {POOLING: {"pooling_mode_cls_token": True}})
        self.assertNotEqual(self.embed(mean, "red"), self.embed(mean, "fox"))
        self.assertEqual(self.embed(cls, "red"), self.embed(cls, "fox"))

    def test_a_word_has_a_vector_whatever_its_number(self):
        node = self.start({})
        by_sentence = self.embed(node)
        node.cli("bucket", "set", "default", "--search", "semantic", "--embedder", "word")
        wait_for("the word embedder", lambda: self.embed(node) != by_sentence)
        self.assertAlmostEqual(math.hypot(*self.embed(node)), 1, places=3)

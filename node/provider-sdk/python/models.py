#!/usr/bin/env python3
"""A model that counts words: a mock for the tests of an app. A PyTorch model would have the same three methods."""

import math
import re
import zlib

from wattle_provider import Error, Models, serve

NAME = "words"
DIMENSIONS = 256
MAX_WORDS = 512


class Words(Models):
    def embed(self, model: str, texts: list) -> dict:
        texts = read(model, texts)
        vectors = [[0.0] * DIMENSIONS for _ in texts]
        for vector, words in zip(vectors, texts):
            for word in words:
                vector[zlib.crc32(word.encode()) % DIMENSIONS] += 1
        return {"model": NAME, "read": sum(map(len, texts)), "vectors": vectors}

    def classify(self, model: str, texts: list) -> dict:
        texts = read(model, texts)
        scores = [1 / (1 + math.exp(words.count("bad") - words.count("good"))) for words in texts]
        labels = [[("POSITIVE", score), ("NEGATIVE", 1 - score)] for score in scores]
        return {"model": NAME, "read": sum(map(len, texts)), "labels": labels}

    def generate(self, model: str, messages: list, max_tokens, temperature) -> dict:
        texts = read(model, [message["text"] for message in messages])
        said = texts[-1] if texts else []
        words = said[:max_tokens]
        written = {"text": " ".join(words), "written": len(words), "finish": "stop" if words == said else "length"}
        return dict(written, model=NAME, read=sum(map(len, texts)))


def read(model: str, texts: list) -> list:
    """The words of each text."""
    if model.lower() not in ("default", NAME):
        raise Error("no-such-model", "the provider has no model `%s`; it has `%s`" % (model, NAME))
    texts = [re.findall(r"\w+", text.lower()) for text in texts]
    if any(len(words) > MAX_WORDS for words in texts):
        raise Error("too-large", "a text has more than %d words: cut it into parts" % MAX_WORDS)
    return texts


if __name__ == "__main__":
    serve(lambda welcome: Words())

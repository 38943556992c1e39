"""Time of an exact nearest-neighbor search in hashes and in JSON documents, relative to NumPy on one thread."""

import importlib
import json
import os
import statistics
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any

from . import Row
from .nodes import pipeline, running
from .search import BATCH, FLAGS, await_index

VECTORS, DIMENSION, NEIGHBORS = 100_000, 768, 10
PAIRS, QUERIES_PER_RUN = 5, 10
SEED = 1


def import_numpy() -> Any:
    """Imports NumPy with one BLAS thread. The other parts run without NumPy."""
    os.environ.update(OPENBLAS_NUM_THREADS="1", OMP_NUM_THREADS="1", MKL_NUM_THREADS="1")
    try:
        return importlib.import_module("numpy")
    except ModuleNotFoundError:
        sys.exit("vectors needs NumPy: pip install numpy")


def nearest_in_numpy(matrix: Any, query: Any) -> set[int]:
    # The rows are normalized, so the largest products have the smallest cosine distances.
    return set((matrix @ query).argpartition(-NEIGHBORS)[-NEIGHBORS:].tolist())


def nearest_in_quorate(link: Any, query: Any) -> set[int]:
    options = ["NOCONTENT", "LIMIT", 0, NEIGHBORS, "PARAMS", 2, "query", query.tobytes(), "DIALECT", 2]
    _, *keys = link.must("FT.SEARCH", "vectors", f"*=>[KNN {NEIGHBORS} @embedding $query]", *options)
    return {int(key.removeprefix(b"v:")) for key in keys}


def timed(nearest: Callable[[Any], set[int]], queries: Any) -> tuple[float, list[set[int]]]:
    """Returns the milliseconds per query after a warm-up, and the neighbors of each query."""
    nearest(queries[0])
    began = time.perf_counter()
    found = [nearest(query) for query in queries]
    return (time.perf_counter() - began) * 1000 / len(queries), found


def write(storage: str, row: int, vector: Any) -> list[object]:
    if storage == "HASH":
        return ["HSET", f"v:{row}", "embedding", vector.tobytes()]
    return ["JSON.SET", f"v:{row}", "$", json.dumps({"embedding": vector.tolist()})]


def compare(binary: str, work: Path, storage: str, matrix: Any, runs: Any) -> list[tuple[float, float, float]]:
    """Returns the milliseconds in NumPy and in Quorate, and their ratio, for each run of queries."""
    pairs = []
    # The large log prevents a snapshot during the measurement.
    with running(binary, work, *FLAGS, "--snapshot-log-size=8gb", size=1) as [node]:
        link = node.resp()
        for first in range(0, len(matrix), BATCH):
            pipeline(link, [write(storage, row, matrix[row]) for row in range(len(matrix))[first:first + BATCH]], BATCH)
        field = "embedding" if storage == "HASH" else "$.embedding AS embedding"
        schema = f"{field} VECTOR FLAT 6 TYPE FLOAT32 DIM {DIMENSION} DISTANCE_METRIC COSINE"
        link.must(*f"FT.CREATE vectors ON {storage} PREFIX 1 v: SCHEMA {schema}".split())
        await_index(link, "vectors")
        for queries in runs:
            numpy_ms, expected = timed(partial(nearest_in_numpy, matrix), queries)
            quorate_ms, found = timed(partial(nearest_in_quorate, link), queries)
            assert found == expected, f"seed {SEED}: Quorate found {found}, but NumPy found {expected}"
            pairs.append((numpy_ms, quorate_ms, quorate_ms / numpy_ms))
    return pairs


def count(binary: str, work: Path, size: int = VECTORS) -> Iterator[Row]:
    numpy = import_numpy()
    random = numpy.random.default_rng(SEED)
    matrix = random.standard_normal((size, DIMENSION), dtype="float32")
    matrix /= numpy.linalg.norm(matrix, axis=1, keepdims=True)
    runs = random.standard_normal((PAIRS, QUERIES_PER_RUN, DIMENSION), dtype="float32")
    for storage in "HASH", "JSON":
        in_numpy, in_quorate, ratios = zip(*compare(binary, work, storage, matrix, runs), strict=True)
        yield f"nearest of {size:,} vectors: ms in NumPy {numpy.__version__}", statistics.median(in_numpy), None
        yield f"nearest of {size:,} vectors ON {storage}: ms in Quorate", statistics.median(in_quorate), None
        yield f"Quorate to NumPy: median of {PAIRS} pairs ({min(ratios):.2f} to {max(ratios):.2f})", statistics.median(ratios), None

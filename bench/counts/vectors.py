"""Time of an exact nearest-neighbor search in hashes, relative to NumPy on one thread."""

import importlib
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


def count(binary: str, work: Path, size: int = VECTORS) -> Iterator[Row]:
    numpy = import_numpy()
    random = numpy.random.default_rng(SEED)
    matrix = random.standard_normal((size, DIMENSION), dtype="float32")
    matrix /= numpy.linalg.norm(matrix, axis=1, keepdims=True)
    pairs = []
    # The large log prevents a snapshot during the measurement.
    with running(binary, work, *FLAGS, "--snapshot-log-size=8gb", size=1) as [node]:
        link = node.resp()
        for first in range(0, size, BATCH):
            pipeline(link, [["HSET", f"v:{row}", "embedding", matrix[row].tobytes()] for row in range(size)[first:first + BATCH]], BATCH)
        link.must(*f"FT.CREATE vectors PREFIX 1 v: SCHEMA embedding VECTOR FLAT 6 TYPE FLOAT32 DIM {DIMENSION} DISTANCE_METRIC COSINE".split())
        await_index(link, "vectors")
        for queries in random.standard_normal((PAIRS, QUERIES_PER_RUN, DIMENSION), dtype="float32"):
            numpy_ms, expected = timed(partial(nearest_in_numpy, matrix), queries)
            quorate_ms, found = timed(partial(nearest_in_quorate, link), queries)
            assert found == expected, f"seed {SEED}: Quorate found {found}, but NumPy found {expected}"
            pairs.append((numpy_ms, quorate_ms, quorate_ms / numpy_ms))
    in_numpy, in_quorate, ratios = zip(*pairs, strict=True)
    yield f"nearest of {size:,} vectors: ms in NumPy {numpy.__version__}", statistics.median(in_numpy), None
    yield f"nearest of {size:,} vectors: ms in Quorate", statistics.median(in_quorate), None
    yield f"Quorate to NumPy: median of {PAIRS} pairs ({min(ratios):.2f} to {max(ratios):.2f})", statistics.median(ratios), None

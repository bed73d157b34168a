"""Programs that users have, each for some time, because the suite kills a leader every five seconds."""

import itertools
import os
import time

import datasets
import duckdb
import fsspec
import numpy
import pandas
import pyarrow.dataset
import pytest
import torch
import zarr

SECONDS = float(os.environ.get("SECS", "12"))


def rounds():
    end = time.monotonic() + SECONDS
    return itertools.takewhile(lambda number: number == 0 or time.monotonic() < end, itertools.count())


@pytest.fixture
def table():
    dice = numpy.random.default_rng(1)
    return pandas.DataFrame({"id": range(100_000), "part": dice.integers(4, size=100_000), "x": dice.random(100_000)})


def test_pandas(url, table):
    for number in rounds():
        table.to_parquet(f"{url}/{number}.parquet")
        assert pandas.read_parquet(f"{url}/{number}.parquet").equals(table)
        table.to_parquet(f"{url}/{number}", partition_cols=["part"])
        assert sorted(pandas.read_parquet(f"{url}/{number}")["id"]) == list(table["id"])
        table[["id", "part"]].to_csv(f"{url}/{number}.csv", index=False)
        assert pandas.read_csv(f"{url}/{number}.csv").equals(table[["id", "part"]])


def test_pyarrow(url, table):
    fs, path = fsspec.url_to_fs(url)
    for number in rounds():
        where = {"filesystem": fs, "format": "parquet"}
        pyarrow.dataset.write_dataset(pyarrow.table(table), f"{path}/{number}", partitioning=["part"], **where)
        read = pyarrow.dataset.dataset(f"{path}/{number}", partitioning=["part"], **where)
        assert read.count_rows(pyarrow.dataset.field("part") == 2) == sum(table["part"] == 2)


def test_duckdb(url, table):
    db = duckdb.connect()
    db.register_filesystem(fsspec.filesystem("holdfast"))
    db.register("source", table)
    for number in rounds():
        db.execute(f"copy source to '{url}/{number}.parquet'")
        assert db.execute(f"select count(*) from '{url}/*.parquet'").fetchone() == ((number + 1) * len(table),)
        assert db.execute(f"select sum(part) from '{url}/{number}.parquet'").fetchone() == (sum(table["part"]),)


def test_zarr(url):
    data = numpy.random.default_rng(1).random((600, 600))
    for number in rounds():
        zarr.open_array(f"{url}/{number}", mode="w", shape=data.shape, chunks=(100, 100), dtype="f8")[:] = data
        assert (zarr.open_array(f"{url}/{number}", mode="r")[:] == data).all()


def test_datasets(url, table):
    for number in rounds():
        datasets.Dataset.from_pandas(table).save_to_disk(f"{url}/{number}")
        assert datasets.load_from_disk(f"{url}/{number}").to_pandas().equals(table)
        table[:500].to_parquet(f"{url}/{number}.parquet")
        rows = datasets.load_dataset("parquet", data_files=f"{url}/{number}.parquet", split="train", streaming=True)
        assert [row["id"] for row in rows] == list(range(500))


def test_torch_save(volume, other):
    for _ in rounds():
        state = torch.nn.Linear(2000, 2000).state_dict()
        with volume.open("checkpoint", "wb", atomic=True) as file:
            torch.save(state, file)
        with other.open("checkpoint") as file:
            assert torch.equal(torch.load(file)["weight"], state["weight"])


class Samples(torch.utils.data.Dataset):
    def __init__(self, volume):
        self.volume, self.names = volume, volume.listdir()

    def __len__(self):
        return len(self.names)

    def __getitem__(self, index):
        return torch.frombuffer(bytearray(self.volume.read(self.names[index])), dtype=torch.int64)


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_a_data_loader_with_eight_workers(volume, method):
    for number in range(400):
        volume.write(str(number), numpy.full(2000, number))
    loader = torch.utils.data.DataLoader(Samples(volume), 16, True, num_workers=8, multiprocessing_context=method)
    for _ in rounds():
        assert sorted(torch.cat(list(loader)).sum(1).tolist()) == [2000 * number for number in range(400)]

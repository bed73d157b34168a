"""The manual's example for programs that the gate does not install."""

import pandas
from pages import program


def test_each_program_reads_the_table(url, place, churn):
    pandas.DataFrame({"id": range(100)}).to_parquet(f"{url}/table/0.parquet")
    churn(f"{place}/table")
    made = {}
    exec(program("python", 1).replace("holdfast:///data", url), made)  # noqa: S102
    assert [len(made[name]) for name in ("frame", "table", "rows", "part")] == [100] * 4

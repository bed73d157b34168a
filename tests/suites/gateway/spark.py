"""Spark writes, appends to and replaces a table through the S3 gateway. A mount has the same table, and adds to it.

    spark.py ENDPOINT MOUNT JAR...
"""
import sys
from pathlib import Path

from pyspark.sql import SparkSession

endpoint, mount, *jars = sys.argv[1:]
Path(mount, "spark").mkdir()
spark = SparkSession.builder.master("local[2]").config(map={
    "spark.driver.extraClassPath": ":".join(jars),
    "spark.ui.enabled": "false",
    "spark.hadoop.fs.s3a.endpoint": endpoint,
    "spark.hadoop.fs.s3a.endpoint.region": "us-east-1",
    "spark.hadoop.fs.s3a.path.style.access": "true",
    "spark.hadoop.fs.s3a.aws.credentials.provider": "org.apache.hadoop.fs.s3a.SimpleAWSCredentialsProvider",
}).getOrCreate()
THROUGH_GATEWAY, ON_MOUNT = "s3a://spark/table", f"file://{mount}/spark/table"


def write(place, mode, first, end):
    """Afterwards the table has the numbers below `end`, seen from both sides."""
    rows = spark.range(first, end).selectExpr("id", "sha2(string(id), 256) as text", "concat('größe ', id % 4) as part")
    rows.write.mode(mode).partitionBy("part").parquet(place)
    for side in (THROUGH_GATEWAY, ON_MOUNT):
        table = spark.read.parquet(side).where("text = sha2(string(id), 256)")
        assert tuple(table.selectExpr("count(*)", "sum(id)").first()) == (end, sum(range(end))), (mode, side)
    assert not Path(mount, "spark/table/_temporary").exists()


write(THROUGH_GATEWAY, "error", 0, 500_000)
write(THROUGH_GATEWAY, "append", 500_000, 600_000)
write(ON_MOUNT, "append", 600_000, 700_000)
write(THROUGH_GATEWAY, "overwrite", 0, 1000)
spark.stop()

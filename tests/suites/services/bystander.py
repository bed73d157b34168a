"""Keeps an SQLite database open in WAL mode. For each line of input, it commits a row and prints "ROWS ok"."""

import sqlite3
import subprocess
import sys

# A second process counts. Its close makes the kernel write the shared memory back.
COUNT = """
import sqlite3, sys
query = "select count(*), (select * from pragma_integrity_check) from rows"
db = sqlite3.connect(sys.argv[1])
result = db.execute(query).fetchone()
db.close()
print(*result)
"""

db = sqlite3.connect(sys.argv[1], isolation_level=None)
db.executescript("pragma journal_mode=wal; create table rows(data)")
for _ in sys.stdin:
    db.execute("insert into rows values (randomblob(1000))")
    print(subprocess.check_output([sys.executable, "-c", COUNT, sys.argv[1]], text=True), end="", flush=True)

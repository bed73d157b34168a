"""A job whose threads each make one read or save one file.

It opens its files and prints a line. The calls begin at the end of its standard input.
"""

import argparse
import mmap
import os
import resource
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

parser = argparse.ArgumentParser()
parser.add_argument("--table", help="a file whose bytes are all 7")
parser.add_argument("--readers", type=int, default=0)
parser.add_argument("--read-bytes", type=int, default=0)
parser.add_argument("--offset", type=int, default=0)
parser.add_argument("--outputs", help="a new directory")
parser.add_argument("--writers", type=int, default=0)
parser.add_argument("--write-bytes", type=int, default=0)
args = parser.parse_args()

output = b"\x09" * args.write_bytes
opened = threading.Semaphore(0)
begin = threading.Event()


def read(number: int) -> None:
    """Every other read goes past the kernel's pages."""
    file = os.open(args.table, os.O_RDONLY | (os.O_DIRECT if number % 2 else 0))
    buffer = mmap.mmap(-1, args.read_bytes)
    opened.release()
    begin.wait()
    os.preadv(file, [buffer], args.offset + number * args.read_bytes)
    assert buffer[:] == b"\x07" * args.read_bytes


def write(number: int) -> None:
    file = os.open(f"{args.outputs}/{number}", os.O_WRONLY | os.O_CREAT)
    opened.release()
    begin.wait()
    assert os.write(file, output) == len(output)
    os.close(file)


_, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
if args.outputs:
    os.mkdir(args.outputs)
pool = ThreadPoolExecutor(args.readers + args.writers)
calls = [pool.submit(read, number) for number in range(args.readers)]
calls += [pool.submit(write, number) for number in range(args.writers)]
try:
    assert all(opened.acquire(timeout=90) for _ in calls)
    print("ready", flush=True)
    sys.stdin.read()
finally:
    begin.set()
for call in calls:
    call.result()

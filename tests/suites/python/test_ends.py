"""Files whose writers fail or forget them, and programs that end while something is open."""

import contextlib
import gc
import gzip
import io
import os
import subprocess
import sys
import zlib

import fsspec
import holdfast
import pytest

WAYS = {
    "volume": lambda volume, url, **more: volume.open("file", "w", **more),
    "text": lambda volume, url, **more: fsspec.filesystem("holdfast").open(url, "w", **more),
    "gzip": lambda volume, url, **more: fsspec.filesystem("holdfast").open(url, "w", compression="gzip", **more),
    "wrapped": lambda volume, url, **more: io.TextIOWrapper(volume.open("file", "wb", **more)),
}


def run(place, program, first=""):
    start = f"import atexit, gzip, os, pathlib, threading, time, holdfast\n{first}\n"
    command = [sys.executable, "-c", f"{start}volume = holdfast.Volume(subdir='{place}')\n{program}"]
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    return ended.returncode, ended.stderr


def finished(watch):
    return [change.path for change in watch if change.change == "finished"]


@pytest.mark.parametrize("way", WAYS)
def test_only_a_deliberate_close_publishes_or_finishes(volume, url, way):
    def half(**more):
        with pytest.raises(KeyError), WAYS[way](volume, f"{url}/file", **more) as file:
            file.write("half")
            raise KeyError
        WAYS[way](volume, f"{url}/file", **more).write("dropped")
        gc.collect()

    def read():
        return gzip.decompress(volume.read("file")) if way == "gzip" else volume.read("file")

    watch = volume.watch(timeout=0)
    half(atomic=True)
    assert volume.listdir() == []
    half()
    assert read() == b"dropped" and finished(watch) == []
    for atomic in (False, True):
        file = WAYS[way](volume, f"{url}/file", atomic=atomic)
        try:
            file.write(str(atomic))
            raise EOFError
        except EOFError:
            file.close()
        assert read() == str(atomic).encode() and finished(watch) == ["/file"]


def test_a_file_of_a_cleanup_is_published_while_the_failed_one_is_not_finished(volume, url):
    watch = volume.watch(timeout=0)
    with pytest.raises(KeyError), contextlib.ExitStack() as cleanup, fsspec.open(f"{url}/half", "w") as file:
        cleanup.callback(volume.write, "last", b"state", atomic=True)
        file.write("half")
        raise KeyError
    assert volume.read("last") == b"state" and finished(watch) == ["/last"]


def test_the_end_of_a_program_saves_what_is_open_after_all_handlers(volume, place, url):
    program = f"""import fsspec
files = [volume.open('text', 'w'), fsspec.open('{url}/url', 'w').open(), gzip.open(volume.open('gzip', 'wb'), 'wt')]
files += [volume.open('atomic', 'w', atomic=True)]
for file in files: file.write('one')"""
    watch = volume.watch(timeout=0)
    assert run(place, program, "atexit.register(lambda: [file.write(' two') for file in files])") == (0, "")
    assert volume.listdir() == ["gzip", "text", "url"] and finished(watch) == []
    assert volume.read("text") == volume.read("url") == gzip.decompress(volume.read("gzip")) == b"one two"


def test_flushed_data_survives_a_kill(volume: holdfast.Volume, place: str, url: str) -> None:
    program = f"""import fsspec, io, logging
fs = fsspec.filesystem('holdfast')
texts = [volume.open('text', 'w'), volume.open('append', 'a'), io.TextIOWrapper(volume.open('wrapped', 'wb'))]
texts += [fsspec.open('{url}/url', 'w').open(), fs.open('{url}/gzip', 'w', compression='gzip')]
texts += [volume.open('atomic', 'w', atomic=True)]
binaries = [volume.open('binary', 'w+b'), fs.open('{url}/url-binary', 'wb')]
lines = volume.open('lines', 'w', line_buffering=True)
logging.basicConfig(stream=volume.open('log', 'w'), format='%(message)s')
for word in ('last', 'words'):
    for file in texts: print(word, file=file, flush=True)
    for file in binaries: file.write(word.encode() + b'\\n'), file.flush()
    print(word, file=lines)
    logging.error(word)
os.kill(os.getpid(), 9)"""
    assert run(place, program) == (-9, "")
    saved = {name: volume.read(name) for name in volume.listdir()}
    saved["gzip"] = zlib.decompressobj(wbits=31).decompress(saved["gzip"])
    names = ["text", "append", "wrapped", "url", "gzip", "binary", "url-binary", "lines", "log"]
    assert saved == dict.fromkeys(names, b"last\nwords\n")


def test_a_program_that_cannot_save_at_its_end_fails(place):
    code, said = run(place, "file = volume.open('file', 'w'); file.buffer.seek((1 << 63) - 1); file.write('beyond')")
    assert code == 120 and "cannot save" in said


def test_daemon_threads_do_not_disturb_the_end(place):
    program = """held, log = volume.open('lock', 'wb'), volume.open('log', 'w')
held.lock()
def repeat(call):
    while True: call()
for call in (volume.watch('none').__next__, volume.open('lock', 'wb').lock, lambda: volume.stat(pathlib.Path('log')),
             lambda: print('line', file=log, flush=True)):
    threading.Thread(target=repeat, args=(call,), daemon=True).start()
# The threads wake while the interpreter is being taken apart.
os.slow = type('Slow', (), {'__del__': staticmethod(__import__('functools').partial(time.sleep, 0.2))})()
time.sleep(0.2)
raise SystemExit(7)"""
    assert run(place, program) == (7, "")


def test_a_misspelt_group_is_logged(volume, place):
    volume.write("file", os.urandom(1 << 20))
    program = f"holdfast.Volume(subdir='{place}', cache_group='typo').read('file')"
    code, said = run(place, program, "import logging; logging.basicConfig()")
    assert code == 0 and "WARNING:holdfast:the cache group has no members" in said and "typo" in said


def test_a_read_takes_the_size_of_its_file_once(volume, place):
    with volume.open("file", "wb") as file:
        file.truncate(200 << 20)
    program = """peak = lambda: int(pathlib.Path('/proc/self/status').read_text().split('VmHWM:')[1].split()[0]) << 10
before = peak()
assert len(volume.read('file')) * 1.5 > peak() - before"""
    assert run(place, program) == (0, "")

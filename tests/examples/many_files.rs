//! The load of tests/suites/scale.sh: makes and visits varied files through the client library. A tree has the
//! directories for SIZE files, and everything about a file follows from its number.

use holdfast_tests::crowd::varied::{self, Tree};
use std::path::Path;
use std::time::{Duration, Instant};

const USAGE: &str = "usage: many_files META TREE[,TREE...] SIZE WORK
  mkdir                      makes the directories of the tree
  make FIRST COUNT           makes the files with these numbers, in random directories
  steady FIRST RATE SECONDS  makes RATE files in each second
  until FIRST PID            makes one file after the other, until that process has ended
  stat FIRST COUNT           looks up COUNT of the SIZE files from FIRST on
  objects BUCKET LEAKS       makes the objects of the newest tree, and LEAKS that no file has";

/// No file has the numbers of leaked slices.
const FIRST_LEAK: u64 = 1 << 31;

fn number(text: &str) -> usize {
    text.parse().unwrap_or_else(|_| usage())
}

fn usage() -> ! {
    eprintln!("{USAGE}");
    std::process::exit(2);
}

fn steady(tree: &Tree, first: usize, rate: usize, seconds: usize) -> Vec<Duration> {
    let since = Instant::now();
    let second = |second: usize| {
        std::thread::sleep(Duration::from_secs(second as u64).saturating_sub(since.elapsed()));
        tree.make(first + second * rate..first + (second + 1) * rate)
    };
    (0..seconds).flat_map(second).collect()
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let [meta, tops, size, ref work @ ..] = args[..] else { usage() };
    let size = number(size);
    if work == ["mkdir"] {
        return drop(Tree::new(meta, tops, size));
    }
    let (tree, since) = (Tree::open(meta, &Vec::from_iter(tops.split(',')), size), Instant::now());
    let mut took = match *work {
        ["make", first, count] => tree.make(number(first)..number(first) + number(count)),
        ["steady", first, rate, seconds] => steady(&tree, number(first), number(rate), number(seconds)),
        ["until", first, pid] => tree.make_until(number(first), || !Path::new("/proc").join(pid).exists()),
        ["stat", first, count] => tree.stat((number(first)..).take(size).step_by(size.div_ceil(number(count)))),
        ["objects", bucket, leaks] => {
            let place = varied::place_in(Path::new(bucket));
            let first = tree.put_objects(&place) << 32 | FIRST_LEAK;
            return (first..).take(number(leaks)).for_each(|slice_id| varied::put_slice(&place, slice_id, 1));
        }
        _ => usage(),
    };
    let rate = took.len() as f64 / since.elapsed().as_secs_f64();
    took.sort_unstable();
    let [p99, longest] = [took.get(took.len() * 99 / 100), took.last()].map(|took| took.copied().unwrap_or_default());
    println!("{rate:.0} a second, p99 {p99:.1?}, longest {longest:.1?}");
}

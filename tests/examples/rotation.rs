//! Runs `holdfast_tests::rotation` in each of its shapes, on any two mounts of one volume.
//!
//!     rotation DIR-ON-ONE-MOUNT DIR-ON-THE-OTHER SECONDS-FOR-EACH-SHAPE

use holdfast_tests::rotation::{self, Shape};
use std::path::Path;
use std::time::Duration;

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [here, there, seconds] = &arguments[..] else { panic!("usage: rotation DIR DIR SECONDS") };
    let time = Duration::from_secs(seconds.parse().expect("a number of seconds"));
    for shape in [Shape::Local, Shape::Readers, Shape::Locked, Shape::Log, Shape::Wild] {
        let [here, there] = [here, there].map(|dir| Path::new(dir).join(format!("{shape:?}")));
        rotation::run(shape, &here, &there, |rotation| {
            std::thread::sleep(time);
            rotation.wait_for_rounds(1);
            println!("{shape:?}: {} rounds", rotation.rounds());
        });
    }
}

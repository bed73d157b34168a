//! What `undo` takes for a time. A text that may mean something else changes no file.

use super::undo::{FUNCTIONS, scene};

#[test]
fn a_time_of_day_that_is_later_than_now_does_not_mean_yesterday() {
    scene("").sh(&format!(
        "{FUNCTIONS}{}",
        r#"
        # In this zone it is about noon, so no day ends during the test.
        TZ=NOON$(($(date -u +%-H) - 12)); export TZ LC_ALL=C
        echo good >$H/f; save; echo bad >$H/f
        fails 2 holdfast undo $H --at 18:08 --yes; says 'is later than now'; says 'yesterday 18:08'
        fails 1 holdfast undo $H --at 'Yesterday 18:08' --yes; says 'the oldest backup'
        [ $(cat $H/f) = bad ]
        holdfast undo $H --at "$(date -d $AT '+%-I:%M:%S %P')" --yes; [ $(cat $H/f) = good ]
        "#
    ));
}

#[test]
fn undo_does_not_take_the_name_of_a_snapshot_for_a_time() {
    scene("").sh(&format!(
        "{FUNCTIONS}{}",
        r#"
        save; echo result >$H/f; holdfast snapshot $H --label step
        name=$(ls $H/.snapshots); echo spoilt >$H/f
        fails 2 holdfast undo $H --at ${name#step-} --yes; says 'has no such snapshot'
        holdfast undo $H --at $name --yes
        [ $(cat $H/f) = result ]
        "#
    ));
}

//! A value that people mean in two ways is refused with its cause, and so is a setting in the wrong section.

use holdfast_tests::scene::Scene;

#[test]
fn minutes_that_may_be_months_are_refused() {
    Scene::start("").sh(r#"
        refuses() { fails 2 timeout 20 holdfast "$@"; says 'minutes or months'; }
        holdfast config --history 90d >before
        for flag in --history --keep-changes --snapshot-every --trash-days; do
            for value in 6m 6M 1y6m; do refuses config $flag $value; done
        done
        refuses upkeep --check-every 1m; refuses upkeep --scrub-every 1m
        holdfast backup
        refuses restore --as old --at '6m ago'; refuses backup --delete '6M ago'
        holdfast config --history 90d | jq -e '.changed == false'
        holdfast config --history 6min --keep-changes 1h30m --backup-interval 1m |
            jq -e '[.history_seconds, .keep_changes_seconds, .backup_interval_seconds] == [360, 5400, 60]'"#);
}

#[test]
fn fractions_of_bytes_and_sizes_in_bits_are_refused() {
    Scene::start("--capacity 1T").sh(r#"
        for flag in --capacity --trash-size --keep-changes-size --inline-max --upload-limit --download-limit; do
            for value in 0.25 1.5 2000000.5; do fails 2 holdfast config $flag $value; says 'fraction of bytes'; done
            for value in 0.4B 0.0001K; do fails 2 holdfast config $flag $value; says 'less than a byte'; done
            for value in 10Kb 10Kib 10kbit 10Kbps; do fails 2 holdfast config $flag $value; says 'could mean bits'; done
        done
        for value in 100Mb 100mb 100Mb/s; do fails 2 holdfast config --upload-limit $value; says 'could mean bits'; done
        fails 2 holdfast config --option upload_limit=100M; says 'config --upload-limit'
        fails 2 holdfast quota set /team --capacity 0.25; says 0.25GiB
        holdfast config | jq -e '.capacity_bytes == 1099511627776 and .storage.options.upload_limit == null'
        holdfast config --capacity 0.25GiB --upload-limit 12.5MB --trash-size 2gb >after
        jq -e '[.capacity_bytes, .trash_bytes_max] == [268435456, 2e9]' after
        jq -e '.storage.options.upload_limit == "12500000"' after"#);
}

#[test]
fn a_setting_in_the_wrong_section_of_a_node_is_told_its_place() {
    Scene::start("").sh(r#"
        check() {
            printf '%s\n' 'id = 1' 'data-dir = "data"' 'listen = "127.0.0.1:1"' "${@:2}" >metad.toml
            fails $1 metad --config metad.toml --check-config
        }
        for section in tls raft peers; do
            for line in 'audit-files = true' 'memory-mib = "4G"' 'log-format = "json"' 'id = 2'; do
                check 2 "[$section]" "$line"
                says "line 5: ${line%% *} stands in the section [$section], but belongs above the first section"
            done
        done
        check 2 'heartbeat-ms = 50'; says 'belongs in the section [raft]'
        check 2 '[raft]' 'ca = "ca.pem"'; says 'belongs in the section [tls]'
        check 2 '[raft]' 'misspelt = 1'; says 'unknown field'
        check 0 'audit-files = true' '[raft]' 'heartbeat-ms = 50'"#);
}

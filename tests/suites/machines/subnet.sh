# shellcheck shell=bash disable=SC2154
# A run of tests/suites/machines.sh, which sources this file: all nodes move to a new subnet while programs write, by
# the steps in docs/operate/nodes.md. The nodes stay there, so no run that adds machines may follow.

new_net=10.213.80
new_net6=fd00:213:80:

# route_both NAME DEVICE: both subnets are on the same switch.
route_both() {
  local prefix
  for prefix in {"$machines_net","$new_net"}.0/24 {"$machines_net6","$new_net6"}:/64; do
    ip -n "$machines_tag-$1" route replace "$prefix" dev "$2" || return 1
  done
}

subnets_reach_each_other() {
  local name
  for name in "${nodes[@]}" "${clients[@]}"; do route_both "$name" eth0 || return 1; done
  route_both switch br0
}

# Replaces both addresses of a machine, also in DNS.
readdress() {
  local netns=$machines_tag-$1 number=${machines_known[$1]}
  ip -n "$netns" addr flush dev eth0 scope global &&
    ip -n "$netns" addr add "$new_net.$number/24" dev eth0 &&
    ip -n "$netns" addr add "$new_net6:$number/64" dev eth0 nodad &&
    route_both "$1" eth0 &&
    sed -i "/ $1.example.net/ { s/^$machines_net/$new_net/; s/^$machines_net6/$new_net6/; }" "$machines/zone"
}

node_moves() {
  inside client1 holdfast cluster wait &&
    inside "$1" systemctl stop metad &&
    readdress "$1" &&
    inside "$1" systemctl start metad
}

run_subnet() {
  local name
  check "the old and the new subnet reach each other" subnets_reach_each_other
  check "programs begin to write" everywhere writer_starts
  for name in "${nodes[@]}"; do
    check "$name moves" node_moves "$name"
    check "the programs go on" everywhere writer_goes_on
  done
  check "they end without an error" everywhere writer_ends
  check "client2 reads all that client1 wrote" all_is_there client1 client2
  check "and the other way round" all_is_there client2 client1
}

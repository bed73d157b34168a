# shellcheck shell=bash disable=SC2154,SC2016
# The judge as an operator who trusts `holdfast doctor`: it runs each command of a remedy unchanged.

report=$machines/report.json
all_clear='Nothing is wrong'
remedies_max=12

# examine MACHINE [WRAPPER]: writes $report.
examine() {
  at "$1" "${2:-} holdfast doctor --json" >"$report"
  jq --compact-output . "$report" | grep .
}
reported() { jq --exit-status "$@" "$report" >/dev/null; }

# notices MACHINE FACT KINDS [WRAPPER]: the first call of doctor fails, with a finding of one of these kinds.
notices() {
  local said
  if said=$(at "$1" "${4:-} holdfast doctor") || [[ $said = *"$all_clear"* ]]; then
    verdict "$2, but doctor on $1 says: $said"
    return
  fi
  examine "$1" "${4:-}" || return 1
  reported --arg kinds "^($3)$" 'any(.findings[]; .kind // "" | test($kinds))' ||
    verdict "$2, but doctor on $1 finds only other problems"
}

# is_cleared MACHINE FINDING
is_cleared() {
  examine "$1" && reported --argjson old "$2" 'all(.findings[]; .kind != $old.kind or .subject != $old.subject)'
}

# apply_remedy MACHINE FINDING
apply_remedy() {
  local command
  command=$(jq --raw-output .command <<<"$2")
  [[ $(jq --raw-output .remedy <<<"$2") = *"\`$command\`"* ]] || verdict "the command is not printed: $2" || return 1
  at "$1" "$command" || verdict "the remedy fails: $2" || return 1
  eventually is_cleared "$1" "$2" || verdict "the remedy does not clear its finding: $2"
}

# Only a machine that lacks a key has an excuse for not checking something.
gives_all_clear() {
  local said
  said=$(at "$1" 'holdfast doctor') || return 1
  echo "$said"
  if [[ $1 = client1 && -n ${backup_keys[*]} ]]; then
    [[ $said != *"$all_clear"* ]]
  elif [[ $1 = meta1 || $1 = client1 || -z ${data_keys[*]} ]]; then
    [[ $said = *"$all_clear"* ]]
  fi
}

has_remedy_or_all_clear() { examine "$1" && { reported 'any(.findings[]; .command)' || gives_all_clear "$1"; }; }

# Applies remedies from the top, until none is left.
follow_doctor() {
  local finding
  for _ in $(seq $remedies_max); do
    eventually has_remedy_or_all_clear "$1" || verdict "doctor on $1 has no command, and no fitting summary" || return 1
    finding=$(jq --compact-output 'first(.findings[] | select(.command))' "$report")
    [ -n "$finding" ] || return 0
    apply_remedy "$1" "$finding" || return 1
  done
  verdict "doctor on $1 still has findings after $remedies_max remedies"
}

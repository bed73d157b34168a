#!/usr/bin/env bash
# What the gate gives cargo as RUSTC_WRAPPER. It leaves test programs unoptimised, which no profile can say: the unit
# tests of metad are a second copy of it, which takes minutes to optimise and seconds to run. All else is optimised in
# two units and without a second pass over them, which takes a third less time.
set -euo pipefail
export MALLOC_CONF=thp:always,metadata_thp:always # huge pages make rustc a few percent faster
more=(-C lto=off -C codegen-units=2)
for argument; do
  if [ "$argument" = --test ]; then more=(-C opt-level=0 -C codegen-units=1); fi
done
exec nice -n "${RUSTC_NICE:-0}" "$@" "${more[@]}"

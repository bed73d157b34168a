#!/bin/sh
# printed.sh PAGE TEXT: prints the first code block with TEXT from a page of the manual. Fails if there is none.
exec awk -v RS= -v text="$2" '
  { sub(/^#[^\n]*\n/, "") }
  /^    / && index($0, text) { sub(/^    /, ""); gsub(/\n    /, "\n"); print; found = 1; exit }
  END { if (!found) { print FILENAME " has no block with " text >"/dev/stderr"; exit 1 } }
' "$(dirname "$0")/../../../docs/use/$1.md"

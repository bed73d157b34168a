#!/bin/sh
# printed.sh PAGE TEXT: prints the first code block with TEXT from a page of the manual, such as use/milvus. Fails if
# there is none. What it prints then also fails as a script.
exec awk -v text="$2" '
  /^ *```/ && !inside { inside = 1; margin = index($0, "`"); block = ""; next }
  /^ *```/ { inside = 0; if (index(block, text)) { printf "%s", block; found = 1; exit } }
  inside { block = block substr($0, margin) "\n" }
  END { if (!found) { print FILENAME " has no block with " text >"/dev/stderr"; print "exit 99"; exit 1 } }
' "$(dirname "$0")/../../../docs/$1.md"

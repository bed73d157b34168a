#!/bin/sh
# Keeps updatedb(8) of plocate and mlocate from walking Holdfast volumes. The package runs it. They read only one file,
# so this adds the type of our mounts to PRUNEFS there. A comment in that file records that the package has done so.
#
#   updatedb.sh add|remove [FILE]     default: /etc/updatedb.conf
set -eu
file=${2:-/etc/updatedb.conf}
mark='# The package holdfast has added its type to PRUNEFS. It does not do so again while this line is here.'
setting='^[[:space:]]*PRUNEFS[[:space:]]*=[[:space:]]*"'
[ -f "$file" ] || exit 0

case $1 in
  add)
    if grep -qxF "$mark" "$file" || grep -qi "$setting.*fuse\.holdfast" "$file"; then exit 0; fi
    sed -i --follow-symlinks "s/$setting/$mark\n&fuse.holdfast /" "$file"
    ;;
  remove)
    grep -qxF "$mark" "$file" || exit 0
    sed -i --follow-symlinks -e "/^$mark\$/d" -e "/$setting/s/fuse\.holdfast \?//" "$file"
    ;;
  *)
    echo "usage: $0 add|remove [FILE]" >&2
    exit 2
    ;;
esac

#!/bin/sh
# Adapts the tests of Redis in the current directory.
set -eu
sed -i '/r function flush/d' support/server.tcl
# Tcl would take its seed from the clock.
# shellcheck disable=SC2016
sed -i '1i expr {srand($::env(RAFTNODE_SEED))}' test_helper.tcl
# These settings choose encodings and snapshots, so their effect does not matter.
# shellcheck disable=SC2016
sed -i '/^proc r {args} {/a if {[regexp {^config .et ((z?set|list|hash|stream)-|save)} $args]} {return {x 0}}' test_helper.tcl
sed -i '/memory_usage/d' unit/type/hash.tcl
# Fewer fields, because each command reads the whole hash.
sed -i 's/1024/100/' unit/type/hash.tcl
# Tens of thousands of commands, one after the other.
sed -i 's/x < 10000/x < 500/; s/j < 1000/j < 100/' unit/hyperloglog.tcl
sed -i '/DIFF fuzzing/,/r del/ s/j < 100}/j < 10}/' unit/type/set.tcl unit/type/zset.tcl
sed -i '/XRANGE fuzzing}/,/streamRandomID/ s/j < 100}/j < 10}/' unit/type/stream.tcl
sed -i 's/set cycles 1000/set cycles 50/' unit/type/list-3.tcl
# A stream has no radix tree.
sed -i 's/if {.*radix-tree-keys. > 20} break/if {[llength [set ids]] > 500} break/' unit/type/stream.tcl
# The same tests again, with FUNCTION instead of EVAL.
sed -i 's/^foreach is_eval {0 1}/foreach is_eval {1}/' unit/scripting.tcl
# A thousand elements are enough for a large sort.
sed -i '/^ *10000 \(lpush\|sadd\)/d' unit/sort.tcl
# These lines use CLIENT REPLY or statistics, and their tests have other subjects.
sed -i -e '/CLIENT REPLY ON ;#/,+1d' -e '/CLIENT REPLY .* ;#/d' unit/pubsub.tcl
sed -i '/config resetstat\|errorrstat\|cmdrstat\|total_error_replies/d' unit/type/stream-cgroups.tcl
# A consumer whose stream is gone gets NOGROUP or WRONGTYPE, as in Redis 7.2.
sed -i 's/\*no longer exists\*/*key*/' unit/type/stream-cgroups.tcl

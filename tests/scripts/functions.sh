#!/bin/bash
# The functions of all scripts. They need neither jq nor redis-cli.

set -o pipefail

# A JSON string, or a value that is neither an object nor an array.
json_value='"(([^"\]|\\.)*)"|([^][,{}]*)'

# field NAME: prints the value of the first field with this name in the JSON on stdin, without quotes.
field() {
  [[ $(cat) =~ \"$1\":($json_value) ]] && echo "${BASH_REMATCH[2]}${BASH_REMATCH[4]}"
}

# pick NAME...: prints the HTTP status on stdin, and all JSON fields with these names, at any depth and in their order.
# It omits the contents of objects and arrays.
pick() {
  local names="$*"
  grep -oE "^[0-9]{3}|\"(${names// /|})\":($json_value)" | paste -sd ' '
}

# json ARGUMENT...: runs raftctl with JSON output. It shows only the code of an error. The file `stderr` has the rest.
json() {
  local status=0
  raftctl -o json "$@" 2>stderr || status=$?
  [ $status = 0 ] || field code <stderr >&2
  return $status
}

# revision ARGUMENT...: runs raftctl, and prints the revision of its result.
revision() {
  json "$@" | field revision
}

# each COMMAND WORD...: runs a command with each word in `$it`. It prints the result once, and fails if any differs.
each() {
  local command=$1 it status result first
  shift
  for it; do
    eval "$command" >.stdout 2>.stderr
    status=$?
    result="exit $status, stdout \"$(<.stdout)\", stderr \"$(<.stderr)\""
    if [ "$result" != "${first=$result}" ]; then
      printf '%s: %s\n' "$1" "$first" "$it" "$result"
      return 255
    fi
  done
  cat .stdout
  cat .stderr >&2
  return "$status"
}

# http METHOD PATH OPTION...: sends a request with curl to the next member in turn. It prints the status, and the body
# or the code of a problem. The files `head` and `body` have the response.
http() {
  local members turn=0 reply
  read -ra members <<<"${MEMBERS:?}"
  # The function often runs in a subshell, which would lose a variable.
  [ ! -e .turn ] || read -r turn <.turn
  echo $(((turn + 1) % ${#members[@]})) >.turn
  : >body
  reply=$(curl --silent --show-error --path-as-is --dump-header head --output body \
    --write-out '%{http_code} %{content_type}' -X "$1" "http://${members[turn]}$2" "${@:3}") || return
  printf %s "${reply%% *}"
  if [ "${reply#* }" = application/problem+json ]; then
    printf ' %s' "$(field code <body)"
  elif [ -s body ]; then
    # A shell variable cannot hold a zero byte.
    printf ' %s' "$(tr -d '\0' <body)"
  fi
  echo
}

# header NAME: prints a header of the last response.
header() {
  grep -i "^$1: " head | cut -d ' ' -f 2- | tr -d '\r'
}

# redis COMMAND...: sends Redis commands over one connection. It prints the replies in a line, without string lengths.
redis() {
  {
    printf '%s\r\n' "$@" QUIT >&3
    tr -d '\r' <&3
  } 3<>"/dev/tcp/${RAFTCTL_ENDPOINTS/://}" | sed '$d; /^[$][0-9]/d' | paste -sd ' '
}

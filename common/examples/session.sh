#!/bin/sh
# Stores a session, takes a lock, and watches the sessions while it holds the lock.
#
#     sh session.sh [URL[,URL...] [CHANGES]]
#
# It ends after CHANGES changes, 1 by default. A secured cluster needs https:// URLs, a
# token in RAFTNODE_TOKEN, and the path of its CA certificate in RAFTNODE_CA.
set -euf
urls=${1:-http://127.0.0.1:7420}, # Each URL ends with a comma.
changes=${2:-1}

# curl reads the token from a pipe, because other users can see its arguments.
authorization() {
  case $urls in https:*) echo "${RAFTNODE_TOKEN:+Authorization: Bearer $RAFTNODE_TOKEN}" ;; esac
}

# call METHOD PATH [CURL_OPTION...] tries one member after another for a minute.
# It sets $status and $reply.
call() {
  method=$1 path=$2 deadline=$(($(date +%s) + 60))
  shift 2
  # All attempts have the same key, so the cluster applies a write only once.
  key=$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')
  while [ "$(date +%s)" -lt "$deadline" ]; do
    output=$(authorization | curl --silent --show-error --max-time 10 --write-out ' %{http_code}' \
      ${RAFTNODE_CA:+--cacert "$RAFTNODE_CA"} --header @- --header "Idempotency-Key: $key" \
      --request "$method" "$@" "${urls%%,*}/v1/$path") || output='no reply 0'
    reply=${output% *} status=${output##* }
    case $status in 2??) return ;; esac
    printf '%s\n' "$reply" >&2
    case $status in 0 | 502 | 503 | 504) ;; *) return 1 ;; esac
    urls=${urls#*,}${urls%%,*},
    echo "trying ${urls%%,*}" >&2
    sleep 1
  done
  echo "the outcome of $method $path is unknown; run raftctl health" >&2
  return 1
}

# Prints each string in $reply that has this name. In your own scripts, jq is better.
field() { printf '%s\n' "$reply" | grep -oE "\"$1\":"'"([^"\]|\\.)*"' | sed 's/^[^:]*:"//; s/"$//'; }

# Learn the other members while this one is alive, and see who has the lock.
if call GET members; then
  for address in $(field client_address); do
    url=${urls%%:*}://$address
    case ,$urls in *,"$url",*) ;; *) urls=$urls$url, ;; esac
  done
  call GET locks/jobs/cleanup
  field token | sed 's/^/holder: token /'
elif [ "$status" != 404 ]; then # An older cluster lacks both routes.
  exit 1
fi

# The session expires after 30 minutes.
call PUT 'kv/sessions/user-42?ttl=30m' --data '{"name": "Ada"}'
position=$(field revision)
call GET kv/sessions/user-42
printf 'session: %s\n' "$reply"

# The timeout is shorter than the TTL, so a retry still has its place in the queue.
call POST 'locks/jobs/cleanup?ttl=30s&wait=20s' --max-time 25
lease=$(field lease)
echo "locked: token $(field token)"

# The watch starts with the put above. Any member can continue it at `next`.
while [ "$changes" -gt 0 ]; do
  call GET "watch/sessions?prefix=user-&wait=2s&from=$position"
  keys=$(field key) position=$(field next) changes=$((changes - $(field type | wc -l)))
  # Renew the lease before the work. If the lock is lost, this ends the program.
  call POST "leases/$lease"
  [ -z "$keys" ] || printf '%s\n' "$keys" | sed 's/.*/change: "&"/'
done

call DELETE "leases/$lease"

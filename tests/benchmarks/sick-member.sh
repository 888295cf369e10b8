#!/bin/bash
# Counts the locks that a sick member costs, and measures how long it stalls watches and workers: sick-member.sh FOLDER
#
# FOLDER has raftnoded and raftctl. etcd and etcdctl come from PATH. It needs root, and runs in its own network namespace.
set -euo pipefail

programs=${1:?usage: sick-member.sh FOLDER}
[ -n "${IS_ISOLATED:-}" ] || IS_ISOLATED=1 exec unshare --net "$0" "$@"
ip link set lo up

readonly LOCKS=100 WATCHES=12 SECONDS_OF_FAULT=20
readonly ENDPOINTS=127.0.0.1:7410,127.0.0.1:7420,127.0.0.1:7430
work=$(mktemp -d)
started=()

end_all() {
  kill -9 "${started[@]}" 2>/dev/null || true
  wait 2>/dev/null
  started=()
  iptables --flush
  rm -rf "${work:?}"/*
}
trap 'end_all; rmdir "$work"' EXIT

# Each member runs in its own group, so that a rule of the firewall can name it.
start_member() {
  local subject=$1 n=$2 client=127.0.0.1:74${2}0 peer=127.0.0.1:74${2}1 command
  local peers=n1=127.0.0.1:7411,n2=127.0.0.1:7421,n3=127.0.0.1:7431
  if [ "$subject" = etcd ]; then
    command=(etcd --listen-client-urls "http://$client" --advertise-client-urls "http://$client"
      --listen-peer-urls "http://$peer" --initial-advertise-peer-urls "http://$peer"
      --initial-cluster "${peers//=/=http://}")
  else
    command=("$programs/raftnoded" --listen "$client" --peers "$peers")
  fi
  setpriv --regid "500$n" --clear-groups "${command[@]}" --name "n$n" --data-dir "$work/n$n" &>"$work/log$n" &
  started+=($!)
}

begin_fault() {
  local fault=$1 sick=$2 pid=${started[$2 - 1]} other
  case $fault in
  cut-off)
    for other in $((sick % 3 + 1)) $(((sick + 1) % 3 + 1)); do
      iptables -A OUTPUT -m owner --gid-owner "500$sick" -p tcp --dport "74${other}0:74${other}1" -j DROP
      iptables -A OUTPUT -m owner --gid-owner "500$other" -p tcp --dport "74${sick}0:74${sick}1" -j DROP
    done
    ;;
  disk-hangs)
    strace -qq -f -o /dev/null -p "$pid" -e trace=fsync,fdatasync -e inject=fsync,fdatasync:delay_enter=100s &
    started+=($!)
    ;;
  frozen) kill -STOP "$pid" ;;
  esac
}

# Prints the time of each line of its input.
stamp() {
  while read -r _; do echo "$EPOCHREALTIME"; done
}

# etcdctl requires a leader, so it exits if its member has none. An application would start a new watch.
keep_watching() {
  while true; do
    setpriv --pdeathsig KILL etcdctl --endpoints "$ENDPOINTS" watch key || true
  done
}

measure() {
  local subject=$1 role=$2 fault=$3 n sick began
  for n in 1 2 3; do start_member "$subject" "$n"; done
  if [ "$subject" = raftnode ]; then
    "$programs/raftctl" -q -e "$ENDPOINTS" health --wait >/dev/null
    "$programs/raftctl" -q -e "$ENDPOINTS" ns create etcd --etcd
  fi
  until etcdctl --endpoints "$ENDPOINTS" put ready yes &>/dev/null; do sleep 0.1; done
  for n in $(seq $LOCKS); do
    etcdctl --endpoints "$ENDPOINTS" lock "lock$n" &>"$work/lock$n" &
    started+=($!)
    until [ -s "$work/lock$n" ]; do sleep 0.02; done
  done
  for n in $(seq $WATCHES); do
    keep_watching > >(stamp >"$work/watch$n") &
    started+=($!)
    until [ -s "$work/watch$n" ]; do etcdctl --endpoints "$ENDPOINTS" put key value >/dev/null; done
  done
  sick=$(etcdctl --endpoints "$ENDPOINTS" endpoint status | awk -F ', ' '$5 == "true" { print NR }')
  [ "$role" = leader ] || sick=$((sick % 3 + 1))
  local sound=(etcdctl --endpoints "127.0.0.1:74$((sick % 3 + 1))0")
  if [ "$subject" = raftnode ]; then
    redis-cli -p "74${sick}0" blpop jobs 0 > >(stamp >"$work/worker") 2>&1 &
    started+=($!)
  fi
  "${sound[@]}" put key value >/dev/null
  began=$EPOCHREALTIME
  begin_fault "$fault" "$sick"
  local end=$((SECONDS + SECONDS_OF_FAULT))
  while [ $SECONDS -lt $end ]; do
    "${sound[@]}" --command-timeout 500ms put key value &>/dev/null || true
    sleep 0.1
  done
  local held stall worker=-
  held=$("${sound[@]}" get --prefix lock --keys-only 2>/dev/null | grep -c lock) || true
  stall=$(for n in $(seq $WATCHES); do
    awk -v last="$began" -v now="$EPOCHREALTIME" '$1 > last { print $1 - last; last = $1 } END { print now - last }' \
      "$work/watch$n"
  done | sort -g | awk 'END { printf "%.1f", $1 }')
  [ ! -s "$work/worker" ] || worker=$(awk -v began="$began" 'END { printf "%.1f", $1 - began }' "$work/worker")
  printf '%s\t' "$role" "$fault" "$subject" $((LOCKS - held)) "$stall"
  echo "$worker"
  end_all
}

printf 'member\tfault\tproduct\tlost locks\tlongest pause of a watch (s)\tworker leaves (s)\n'
for role in follower leader; do
  for fault in cut-off disk-hangs frozen; do
    for subject in raftnode etcd; do
      measure $subject $role $fault 2>/dev/null
    done
  done
done

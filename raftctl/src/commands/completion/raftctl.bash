# shellcheck shell=bash
_raftctl() {
    local reply
    COMPREPLY=()
    while IFS= read -r reply; do
        COMPREPLY+=("$reply")
    done < <(RAFTCTL_COMPLETE=bash-line raftctl -- "${COMP_LINE:0:COMP_POINT}" "$2" 2>/dev/null)
    if [[ ${COMPREPLY[0]-} == *[=/:] ]]; then
        compopt -o nospace 2>/dev/null
    fi
}
# Bash has nosort since 4.4.
complete -o bashdefault -o nosort -F _raftctl raftctl 2>/dev/null ||
    complete -o bashdefault -F _raftctl raftctl

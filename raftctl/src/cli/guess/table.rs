//! The known guesses. The first row that [fits](super::Words::fit) applies.

/// A pattern, and the command that runs in its place. That command must change nothing.
#[rustfmt::skip]
pub(super) const SYNONYMS: &[(&str, &str)] = &[
    ("ls|list|ns|namespace|namespaces", "ns ls"),
    ("namespace|namespaces ls|list", "ns ls"),
    ("ns|namespace show|get|info|read ...", "ns describe"),
    ("describe ns|namespace ...", "ns describe"),
    ("members|member|nodes|peers", "members ls"),
    ("member|node|nodes ls|list", "members ls"),
    ("cluster|catalog nodes|members", "members ls"),
    ("operator raft list-peers", "members ls"),
    ("leader", "leader show"),
    ("lease|leases", "lease ls"),
    ("lease timetolive|ttl|get ...", "lease show"),
    ("user|users", "user ls"),
    ("role|roles", "role ls"),
    ("token|tokens", "token ls"),
    ("ca", "ca show"),
    ("context|contexts", "context ls"),
    ("config get-contexts", "context ls"),
    ("settings", "settings show"),
    ("upgrade", "upgrade status"),
    ("backup|backups", "backup schedule ls"),
    ("backup schedule|schedules|status", "backup schedule ls"),
    ("snapshot status|inspect ...", "snapshot verify"),
    ("dashboard|ui|top ...", "tui"),
    ("info|cluster|cluster-info", "status"),
    ("endpoint|cluster status|info", "status"),
    ("endpoint|cluster health", "health"),
    ("ping", "health"),
    ("client list|ls", "clients"),
    ("slowlog", "slow"),
    ("slowlog get", "slow"),
    ("acl|auth whoami", "whoami"),
    ("completions ...", "completion"),
];

const LIST: &str =
    "`raftctl ls NS PREFIX` lists keys with their values; --keys-only omits the values";
const DELETE_PREFIX: &str = "`raftctl del NS --prefix PREFIX` deletes all keys with a prefix";
const COPY: &str = "`raftctl cp NS KEY TO_NS NEW_KEY` copies a key, and `raftctl cp NS --prefix P TO_NS NEW_P` all keys with a prefix; TO_NS is optional";
const MOVE: &str = "`raftctl mv NS KEY TO_NS NEW_KEY` moves a key, and `raftctl mv NS --prefix P TO_NS NEW_P` all keys with a prefix; TO_NS is optional";
const PUT_TTL: &str = "`raftctl put NS KEY VALUE --ttl 30s` stores a key that expires";
const KEEP_TTL: &str =
    "`raftctl put NS KEY VALUE --keep-ttl` changes the value, and keeps the TTL or lease";
const PUT_IF: &str = "`raftctl put NS KEY VALUE --if-absent` writes only a new key; see also --if-present and --if-revision";
const RESTORE: &str = "`raftnoded restore --help` shows how to restore a backup; `raftctl undo NS KEY` reverts a change";
const SAVE: &str = "`raftctl snapshot save FILE` saves a backup now";
const LOGIN: &str = "`raftctl login HOST:PORT` saves your token, which also identifies the CA; scripts use --token-file or RAFTCTL_TOKEN";
const SWITCH: &str = "`raftctl context use NAME` switches to another cluster; `raftctl context ls` marks the current one";
const NAMESPACE: &str =
    "the namespace is the first argument of a command, as in `raftctl get NS KEY`";
const WATCH: &str = "`raftctl watch NS PREFIX` prints changes as they happen";
pub(super) const EXEC: &str = "`raftctl watch NS PREFIX --exec CMD` runs a command for each change";
pub(super) const PREFIX_VALUE: &str =
    "the namespace comes first, and the prefix follows the option, as in `NS --prefix app/`";
const DASHES: &str = "write -- before the command to run";
const DEREGISTER: &str = "a registered address ends with its `register` command; `raftctl del NS KEY` deletes one that no running command keeps";
const TRANSFER: &str = "`raftctl leader transfer MEMBER` makes another member the leader";
pub(super) const COMPARE: &str = "`raftctl diff NS --from 10m` compares a namespace with its past, and `raftctl import NS FILE --replace --dry-run` with a file; to compare two namespaces, use `left=$(raftctl export NS --format yaml) && right=$(raftctl export OTHER_NS --format yaml) && diff <(echo \"$left\") <(echo \"$right\")`";
const COMPARE_FILE: &str = "`raftctl import NS FILE --replace --dry-run` compares a namespace with a file, and writes nothing";
const STATUS: &str = "`raftctl status` shows all members in a table; -o json prints JSON, and -w refreshes until Ctrl-C";
const CREATE: &str = "`raftctl ns create NS` creates a namespace";

/// A pattern, and its tip.
#[rustfmt::skip]
pub(super) const COMMAND_TIPS: &[(&str, &str)] = &[
    // Keys
    ("keys|scan|find|search|tree|range|mget ...", LIST),
    ("kv|key export ...", "`raftctl export NS --prefix PREFIX` prints the keys with a prefix, for `raftctl import NS`"),
    ("kv|key import ...", "`raftctl import NS FILE` reads keys from a file, also from an export of Consul"),
    ("kv|key del|delete|rm ...", "`raftctl del NS KEY` deletes a key, and `raftctl del NS --prefix PREFIX` all keys with a prefix"),
    ("kv|key ...", "the commands for keys stand alone: `raftctl get NS KEY`, `raftctl put NS KEY VALUE`, `raftctl ls NS`"),
    ("ttl|pttl|type|stat|strlen ...", "`raftctl get NS KEY --meta` shows the TTL and other details; `raftctl touch NS KEY --ttl 30s` sets the TTL"),
    ("expire|pexpire|expireat ...", "`raftctl touch NS KEY --ttl 30s` makes a key expire"),
    ("persist ...", "`raftctl touch NS KEY --no-ttl` keeps a key forever"),
    ("exists ...", "`raftctl get NS KEY` exits with 3 if the key does not exist"),
    ("cat|read|show|hget|hgetall|lrange|smembers|zrange|xrange ...", "`raftctl get NS KEY` prints a value of any type"),
    ("hset|hdel|lpush|rpush|lpop|rpop|sadd|srem|zadd|xadd|publish|eval ...", "send this command with a Redis client, to the same port"),
    ("queue|queues|enqueue|dequeue|push|pop ...", "a queue is a Redis list: use a Redis client, on the same port; `raftctl get NS KEY` prints a list, and `raftctl groups NS KEY` shows the consumer groups of a stream"),
    ("setex|psetex ...", PUT_TTL),
    ("set|put _ _ ex|px _", PUT_TTL),
    ("set|put _ _ _ ex|px _", PUT_TTL),
    ("setnx|cas ...", PUT_IF),
    ("set|put _ _ _ nx|xx", PUT_IF),
    ("set|put _ _ _ keepttl", KEEP_TTL),
    ("set|put _ _ _ _ ...", "a value with spaces needs quotes, such as 'two words'"),
    ("register|elect _ _ _ _ ...", DASHES),
    ("register _ _", "give a value before --; write one that begins with a dash as --value=TEXT"),
    ("lock _ _ _ ...", DASHES),
    ("lock ls|list", "`raftctl tui --screen locks` lists the locks"),
    ("create|add ns|namespace ...", CREATE),
    ("write|add|create|update ...", "`raftctl put NS KEY VALUE` stores a value"),
    ("remove|unlink|unset ...", "`raftctl del NS KEY` deletes a key"),
    ("flushdb|flushall|flush|clear|truncate ...", DELETE_PREFIX),
    ("decr|decrby|incrby ...", "`raftctl incr NS KEY -1` adds a number, which may be negative"),
    ("dbsize|size ...", "`raftctl count NS` counts keys; `raftctl ns ls` shows all sizes"),
    ("mset|multi|transaction ...", "`raftctl txn --help` shows how to change several keys at once"),
    ("clone|duplicate ...", COPY),
    ("renamenx|migrate ...", MOVE),
    ("pfadd|pfcount|pfmerge ...", "`raftctl hll --help` shows how to count distinct elements"),
    ("events", "`raftctl tui` shows the events of the cluster; `raftctl watch NS PREFIX` prints changes of keys"),
    ("monitor|subscribe|psubscribe|tail|follow|events ...", WATCH),
    ("apply|load ...", "`raftctl import NS FILE` reads keys from a file"),
    ("dump ...", "`raftctl export NS FILE` writes keys to a file"),
    ("revert|rollback|rollout|undelete ...", "`raftctl undo NS KEY` reverts a change; `raftctl history NS` lists the changes"),
    ("diff|compare _ ...", COMPARE),
    ("log|logs ...", "`raftctl history NS` lists changes of keys; `raftctl debug bundle` collects the logs of the members"),
    // Namespaces
    ("select ...", NAMESPACE),
    ("ns use|select|switch ...", NAMESPACE),
    ("ns|namespace add|new ...", CREATE),
    ("get ns|namespace|namespaces", "`raftctl ns ls` lists the namespaces"),
    ("ns|namespace cp|copy|clone ...", "`raftctl cp NS TO_NS` copies all keys to another namespace"),
    ("ns|namespace mv|move|rename ...", "`raftctl mv NS TO_NS` moves all keys to another namespace; create that first if it needs other settings than the defaults"),
    ("ns|namespace diff|compare ...", COMPARE),
    ("ns remove|drop ...", "`raftctl ns delete NS` deletes a namespace and all its keys"),
    ("namespace|namespaces|db|database|quota ...", "`raftctl ns --help` shows how to manage namespaces and their quotas"),
    ("describe ...", "see `raftctl ns describe NS`, `raftctl get NS KEY --meta` or `raftctl status --details`"),
    // Coordination
    ("lease create|new|add ...", "`raftctl lease grant 30s` creates a lease"),
    ("lease keep-alive|renew ...", "`raftctl lease keepalive 1150 --follow` keeps renewing the lease 1150"),
    ("lease rm|del|delete ...", "`raftctl lease revoke 1150` deletes the lease 1150 and its keys"),
    ("session|sessions ...", "Consul's sessions are leases here: `raftctl lease ls` lists them, and `raftctl lease grant 30s` creates one"),
    ("unlock|locks ...", "a lock ends with the command that holds it; `raftctl lock NS NAME --show` shows the holder"),
    ("deregister|unregister ...", DEREGISTER),
    ("services|service|catalog deregister|unregister ...", DEREGISTER),
    ("services|service|catalog ...", "`raftctl register NS KEY VALUE -- CMD` announces a service; `raftctl ls NS` lists them"),
    ("run|env ...", "`raftctl exec NS PREFIX -- CMD` runs a program with keys as environment variables"),
    // The cluster
    ("get nodes|members|pods", "`raftctl members ls` lists the members"),
    ("member|node add ...", "`raftctl members add HOST:PORT` adds a member"),
    ("member|members|node del|delete ...", "`raftctl members remove MEMBER` removes a member"),
    ("join|invite ...", "`raftctl members invite` prints the command that starts a new member"),
    ("member|node|nodes|operator|leave|force-leave ...", "`raftctl members --help` shows how to add, replace and remove members"),
    ("move-leader|failover|step-down|drain ...", TRANSFER),
    ("uncordon ...", "this is not needed: a member that has handed over leadership still serves requests, and one that restarts rejoins automatically"),
    ("get events", "`raftctl tui` shows the events of the cluster; `raftctl get NS KEY` reads a key, and needs both arguments"),
    // `endpoint status -w table` becomes `status -w table`, where -w takes no value.
    ("status", STATUS),
    ("leader _", TRANSFER),
    ("leader move|set _", TRANSFER),
    ("alarm|alarms|doctor ...", "`raftctl health` lists the problems with their remedies"),
    ("compact|compaction|defrag ...", "members compact their logs on their own; `raftctl snapshot trigger` does it now"),
    ("check|benchmark ...", "`raftctl health` checks the cluster; `raftctl bench --help` shows how to measure it"),
    ("init|start|serve|server|agent ...", "a member is another program: see `raftnoded --help`"),
    ("save|bgsave ...", SAVE),
    ("backup save|create|now|take ...", SAVE),
    ("snapshot create|take ...", SAVE),
    ("backup|snapshot ls|list", "`raftctl backup schedule ls` lists the schedules; `raftctl backup ls SCHEDULE` lists their backups"),
    ("restore ...", RESTORE),
    ("backup|snapshot restore ...", RESTORE),
    // Access
    ("auth enable|disable", "a cluster is open or secured from its start: see `raftnoded --help`"),
    ("auth can-i ...", "`raftctl whoami` shows your user and its grants"),
    ("auth|connect|signin ...", LOGIN),
    ("config use-context|current-context|view ...", SWITCH),
    ("context switch|set|current|show ...", SWITCH),
    ("use|use-context ...", SWITCH),
    ("context add|create|new ...", LOGIN),
    ("config ...", "`raftctl ns set --help` shows the settings of a namespace, and `raftnoded --help` those of a member"),
    ("acl|grant ...", "`raftctl user --help` shows how to manage users and their grants"),
    ("user add|create|new ...", "`raftctl user add NAME read:NS` creates a user who may read a namespace; `raftctl user add --help` lists the grants"),
    ("user set ...", "`raftctl user set NAME --add read:NS` adds a grant; `raftctl user set --help` lists the grants"),
    ("user grant|grant-role ...", "`raftctl user set NAME --add role:NAME` adds a grant"),
    ("user|role get|show|describe ...", "`raftctl user ls` and `raftctl role ls` show all grants"),
    ("user passwd|password ...", "users have tokens; `raftctl token new USER` creates one"),
    ("user remove ...", "`raftctl user rm NAME` removes a user"),
    ("role set|add|create|grant|grant-permission ...", "`raftctl role set NAME --add read:NS` gives a role a grant"),
    ("token create|add ...", "`raftctl token new USER` creates a token"),
    ("token revoke|remove ...", "`raftctl token rm --help` shows how to revoke a token"),
    ("del|delete|rm _", "`raftctl del NS KEY` needs a namespace, such as default, and a key"),
    ("edit _", "`raftctl edit NS KEY` edits one value, and `raftctl edit NS --prefix app/` all keys in a folder"),
    ("get _", "`raftctl get NS KEY` needs a namespace, such as default, and a key; `raftctl ls NS` lists the keys"),
];

/// A pattern, unknown options, and their tip. A long option also stands for its form with one dash, as in consul.
#[rustfmt::skip]
pub(super) const OPTION_TIPS: &[(&str, &str, &str)] = &[
    ("get ...", "--prefix --recurse --recursive -r --keys-only --keys --from-key", LIST),
    ("ls|list ...", "--recurse --recursive -r -R -l --keys --pattern --match", LIST),
    ("del|delete|rm ...", "--prefix --recurse --recursive -r --all", DELETE_PREFIX),
    ("cp|copy ...", "--recurse --recursive -r -R -a --all --to --to-ns --to-namespace --to-prefix --dest --prefix", COPY),
    ("mv|move|rename ...", "--recurse --recursive -r -R -a --all --to --to-ns --to-namespace --to-prefix --dest --prefix", MOVE),
    ("cp|copy|mv|move|rename ...", "-f --force --overwrite --replace --no-clobber --skip-existing", "--on-conflict overwrite replaces existing keys, and --on-conflict skip keeps them"),
    ("get|ls|list ...", "--count-only --count", "`raftctl count NS PREFIX` counts keys"),
    ("get|ls|list ...", "--watch --follow", WATCH),
    ("get ...", "--print-value-only --raw", "`raftctl get NS KEY` prints only the value"),
    ("watch ...", "--prefix", WATCH),
    ("watch ...", "--rev --revision", "`raftctl watch NS --from-rev 1207` starts at a revision"),
    ("put|set ...", "--ex --expire --expires", PUT_TTL),
    ("put|set ...", "--nx --xx --cas --prev-value --prev-index --modify-index --if-not-exists", PUT_IF),
    ("put|set ...", "--keepttl --ignore-lease", KEEP_TTL),
    ("put|set ...", "--from-file", "`raftctl put NS KEY --file FILE` stores the contents of a file"),
    ("import ...", "--ttl --ex --expire --expires", "`raftctl touch NS KEY --ttl 1h` makes a key expire; after `raftctl ns set NS --default-ttl 1h`, new keys expire, except those of an export or of Redis"),
    ("cp|copy|mv|move|rename|edit ...", "--ttl --ex --expire --expires", "run `raftctl touch NS KEY --ttl 1h` afterward to make a key expire"),
    ("diff ...", "-f --file --filename --from-file", COMPARE_FILE),
    ("status", "--cluster", STATUS),
    ("...", "--scan", LIST),
    ("...", "-n --namespace --ns --db --database", NAMESPACE),
    ("...", "-A --all-namespaces", "a command uses one namespace; `raftctl ns ls` lists them"),
    ("...", "-w --write-out --format", "-o json and -o plain choose the output format"),
    ("...", "-p -u -s -H --host --port --server --address --url --http-addr", "-e HOST:PORT names a member"),
    ("...", "-a --token --user --password --pass --cacert --cert --tls", LOGIN),
    ("...", "--command-timeout --dial-timeout --request-timeout", "--timeout 10s sets the time limit"),
];

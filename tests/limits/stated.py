"""The list of all stated limits. `pages.py` compares it with the manual and with limits.rs, and the `of_*.py` have the cases."""

from collections.abc import Sequence

from .limit import GRPC, HTTP, JSON, RESP, Limit, Place

LIMITS: list[Limit] = []
LIMITS_PAGE, HTTP_PAGE = "docs/reference/limits.md", "crates/http/HTTP.md"
ONLY_RESP, ONLY_HTTP, ONLY_GRPC = [RESP], [HTTP], [GRPC]
COMMANDS, ETCD, ALL = [RESP, HTTP], [GRPC, JSON], [RESP, HTTP, GRPC, JSON]


def limit(name: str, figure: str, protocols: Sequence[str], constants: str = "", *places: Place, elsewhere: tuple[str, str] | None = None) -> Limit:
    LIMITS.append(Limit(name, figure, protocols, constants, places, elsewhere))
    return LIMITS[-1]


def row(words: str, terms: str = "") -> Place:
    return Place(LIMITS_PAGE, words, terms)


def http(words: str, terms: str = "") -> Place:
    return Place(HTTP_PAGE, words, terms)


def command(words: str) -> Place:
    return Place("docs/reference/commands.md", words)


# Requests and replies

KEY = limit("key", "64 KiB", ALL, "KEY_BYTES_MAX", row("key size"), http("a key"))
VALUE = limit("value", "32 MiB", [RESP, HTTP, GRPC], "VALUE_BYTES_MAX", row("size of a value or any other argument"), http("a value"))
VALUE_IN_BASE64 = limit("value-in-base64", "30 MiB", [JSON], "", row("size of a value or any other argument"))
REQUEST = limit("request", "40 MiB", ALL, "COMMAND_BYTES_MAX", row("encoded size of a command"), http("a JSON body"))
ARGUMENTS = limit("arguments", "1,048,576", ONLY_RESP, "ARGS_MAX", row("arguments per command"))
SEARCHES = limit("searches", "1,024", COMMANDS, "",
                 row("arguments of `INFO`, `LATENCY`, `CONFIG GET`, `CLIENT LIST`, `COMMAND INFO`, `DOCS` and `GETKEYSANDFLAGS`"))
INLINE = limit("inline", "64 KiB", ONLY_RESP, "INLINE_BYTES_MAX")
DISCARDED = limit("discarded", "512 MiB", ONLY_RESP, "REFUSED_BYTES_MAX")
TRANSACTION_BYTES = limit("transaction-bytes", "64 MiB", ONLY_RESP, "", row("total size of a transaction's arguments and watched keys", "128 8"))
TRANSACTION_ARGUMENTS = limit("transaction-arguments", "5,242,880", ONLY_RESP, "TRANSACTION_ARGS_MAX", row("arguments per transaction"))
TRANSACTION = limit("transaction", "524,288", ONLY_RESP, "TRANSACTION_COMMANDS_MAX", row("commands per transaction", "65,536"))
WATCHED = limit("watched", "65,536", COMMANDS, "WATCHES_MAX", row("watched keys per connection"))
DATABASES = limit("databases", "16", COMMANDS, "DATABASES", row("databases"))
REPLY = limit("reply", "256 MiB", ALL, "OUTPUT_BYTES_MAX", row("size of one reply"),
              http("a JSON response"))
DELIVERED = limit("stream-fields", "2,097,152", COMMANDS, "", row("fields and values that one `XREADGROUP`, `XCLAIM` or `XAUTOCLAIM` returns"))
IDEMPOTENCY_KEY = limit("idempotency-key", "255", ONLY_HTTP, "IDEMPOTENCY_KEY_BYTES_MAX", row("size of an idempotency key"))
IMPORT_POSITION = limit("import-position", "64 KiB", COMMANDS, "IMPORT_POSITION_BYTES_MAX")

# Scripts, functions and users

SCRIPT = limit("script", "512 MiB", COMMANDS, "SCRIPT_EFFECTS_BYTES_MAX", command("The writes and the reply of one script"),
               row("total size of a script's writes, published messages and reply"))
ENTRY = limit("entry", "48 MiB", [], "ENTRY_BYTES_MAX",
              elsewhere=("crates/replica/src/commands/propose/trial/tests.rs::a_script_whose_writes_exceed_an_entry_is_refused_and_changes_nothing",
                         "larger effects are staged, unless the host lacks memory"))
SCRIPT_WRITES = limit("script-writes", "1,048,576", ONLY_RESP, "ENTRY_COMMANDS_MAX")
NESTING = limit("nesting", "32", COMMANDS, "NESTING_MAX")
LIBRARIES = limit("libraries", "16 MiB", COMMANDS, "LIBRARIES_BYTES_MAX",
                  row("total size of all function libraries"), command("All libraries together"))
FUNCTION_NAME = limit("function-name", "1,024", COMMANDS, "FUNCTION_NAME_BYTES_MAX", command("All libraries together"))
USERS = limit("users", "10,000", ONLY_RESP, "USERS_MAX", row("users"))
USER_NAME = limit("user-name", "255", COMMANDS, "USER_NAME_BYTES_MAX", row("users"))
ROLES = limit("roles", "4 MiB", ONLY_GRPC, "ROLES_BYTES_MAX", row("total size of all etcd roles", "64"))
USER_RULES = limit("user-rules", "16 KiB", COMMANDS, "USER_BYTES_MAX", row("users"))

# JSON documents

DOCUMENT = limit("document", "32 MiB", ONLY_RESP, "", row("JSON document"))
DOCUMENT_DEPTH = limit("document-depth", "128", COMMANDS, "", row("JSON document"))
DOCUMENT_NUMBER = limit("document-number", "4,096", COMMANDS, "", row("JSON document"))
DOCUMENT_PATH = limit("document-path", "64 KiB", COMMANDS, "", row("JSON path"))
DOCUMENT_STEPS = limit("document-steps", "256", COMMANDS, "", row("JSON path"))
DOCUMENT_FILTERS = limit("document-filters", "32", COMMANDS, "", row("JSON path"))
DOCUMENT_MATCHES = limit("document-matches", "1,048,576", ONLY_RESP, "", row("JSON path"))
DOCUMENT_WORK = limit("document-work", "67,108,864", ONLY_RESP, "", row("work of one JSON command", "32"),
                      elsewhere=("crates/json/src/tests/limits.rs::json_commands_cost_fixed_work_units_and_fail_one_unit_over_the_work_limit",
                                 "a client can't observe the units"))
DOCUMENT_MSET = limit("document-mset", "64 MiB", ONLY_RESP, "JSON_MSET_BYTES_MAX", row("total size of the documents that one `JSON.MSET` writes"))
DOCUMENT_RESP = limit("document-resp", "30", COMMANDS, "JSON_RESP_DEPTH_MAX", row("levels of arrays and objects that `JSON.RESP` returns"))

# Search

INDEXES = limit("indexes", "128", COMMANDS, "INDEXES_MAX", row("search indexes per Raft group"))
INDEXES_PER_KEY = limit("indexes-per-key", "8", COMMANDS, "INDEXES_PER_KEY_MAX", row("search indexes per Raft group"))
INDEX_BYTES = limit("index-bytes", "32 KiB", COMMANDS, "INDEX_DEFINITION_BYTES_MAX", row("index definition"))
INDEX_FIELDS = limit("index-fields", "1,024", COMMANDS, "", row("index definition"))
INDEX_DIMENSION = limit("index-dimension", "32,768", COMMANDS, "", row("index definition"))
SEARCH_LIST = limit("search-list", "1,024", COMMANDS, "", row("arguments of `PREFIX`, `STOPWORDS`, `RETURN` or `PARAMS` in a search command"))
SEARCH_ARGUMENTS = limit("search-arguments", "1 MiB", COMMANDS, "", row("total size of the query and options of `FT.SEARCH`"))
QUERY_BYTES = limit("query-bytes", "512 KiB", COMMANDS, "", row("search query"))
QUERY_ITEMS = limit("query-items", "16,384", COMMANDS, "", row("search query"))
QUERY_DEPTH = limit("query-depth", "128", COMMANDS, "", row("search query"))
SEARCH_ROWS = limit("search-rows", "1,000,000", COMMANDS, "", row("search results"))
SEARCH_SORTED = limit("search-sorted", "64 MiB", ONLY_RESP, "", row("search results"))
SEARCH_WORK = limit("search-work", "33,554,432", ONLY_RESP, "SEARCH_RECORDS_MAX", row("work of one search", "256"))
DROPPED_KEYS = limit("dropped-keys", "1,000,000", ONLY_RESP, "DROPPED_KEYS_MAX", row("keys under the prefixes of `FT.DROPINDEX` with `DD`", "256"))

# Versioned keys

TXN_ROW, CALLS_ROW = "transaction on versioned keys", "concurrent etcd calls per connection"
TXN_CONDITIONS = limit("txn-conditions", "128", ALL, "", row(TXN_ROW))
TXN_OPERATIONS = limit("txn-operations", "128", ALL, "TXN_OPS_MAX", row(TXN_ROW))
TXN_TOTAL = limit("txn-total", "2,048", ALL, "TXN_OPS_TOTAL_MAX", row(TXN_ROW))
TXN_RAISED = limit("txn-raised", "131,072", ALL, "TXN_OPS_RAISED_MAX", row(TXN_ROW))
TXN_DEPTH = limit("txn-depth", "12", ALL, "TXN_DEPTH_MAX", row(TXN_ROW))
LONGEST_LEASE = limit("longest-lease", "9,000,000,000", ALL, "LEASE_SECONDS_MAX", row("lease TTL"))
SHORTEST_LEASE = limit("shortest-lease", "2", ALL, "LEASE_SECONDS_MIN", row("lease TTL", "2"))
LEASE_KEYS = limit("lease-keys", "64 MiB", ALL, "LEASE_END_BYTES_MAX", row("size of a lease's keys and values that one revision can delete", "512"))
# This memory limit gives the smallest buffer pool, whose ceiling is the limit for watchers.
TINY_NODE = ["--max-memory=64mb"]
WATCHERS = limit("watchers", "120 MiB", [HTTP, *ETCD], "", row("watchers of versioned keys", "512, 1 KiB"))
SMALL_REQUEST = limit("etcd-small-request", "256 KiB", ETCD, "ETCD_SMALL_REQUEST_BYTES_MAX")
CONNECTION_CALLS = limit("etcd-connection-calls", "4096", ONLY_GRPC, "ETCD_CONNECTION_CALLS_MAX", row(CALLS_ROW))
CONNECTION_STREAMS = limit("etcd-connection-streams", "5,120", ONLY_GRPC, "", row(CALLS_ROW))
CALLS = limit("etcd-calls", "65,536", ONLY_GRPC, "ETCD_CALLS_MAX", row("concurrent etcd calls per node"))
CONNECTION_EVENTS = limit("etcd-connection-events", "32 MiB", ONLY_GRPC, "", row("unread etcd watch events"))

# What all clients of a node share

SMALL_NODE = ["--max-memory=480mb"]
# The default limit on a host with 4 GB.
LARGE_NODE = ["--max-memory=3000000000"]
PIPELINE = limit("pipeline", "16,384", ONLY_RESP, "PIPELINE_COMMANDS_MAX", row("commands awaiting a reply, per connection"))
UNREAD_OF_ONE = limit("unread-of-one", "64 MiB", ONLY_RESP, "UNREAD_BYTES_EASY", row("unread replies per connection", "1 MiB"))
PIPELINE_BYTES = limit("pipeline-bytes", "8 MiB", ONLY_RESP, "PIPELINE_BYTES_MAX", row("commands awaiting a reply, per connection"))
SMALLEST_POOL = limit("smallest-pool", "80 MiB", [RESP, HTTP, GRPC], "BUFFER_POOL_BYTES_MIN", row("buffer pool"),
                      http("request bodies and unread watch events, all connections"))
LARGEST_POOL = limit("largest-pool", "512 MiB", ONLY_HTTP, "BUFFER_POOL_BYTES_MAX", row("buffer pool"))
UNREAD = limit("unread", "256 MiB", [RESP, HTTP, GRPC], "UNREAD_BYTES_MAX", row("ceiling of the buffer pool", "40 MiB"),
               http("unread responses, all connections"))
UNREAD_FREE = limit("unread-free", "64 KiB", ONLY_RESP, "UNREAD_BYTES_FREE", row("buffer pool"))
PAUSED_INPUT = limit("paused-input", "64 MiB", ONLY_RESP, "", row("commands or replies of a Redis client that reads nothing while it writes"))
UNREAD_STALL = limit("unread-stall", "30,000", ONLY_RESP, "UNREAD_STALL_MS_MAX")
FORWARDED = limit("forwarded", "256 MiB", ONLY_RESP, "PENDING_BYTES_MAX")
CONNECTIONS = limit("connections", "10,000", ONLY_RESP, "CONNECTIONS_MAX", row("Redis connections per node"))
OTHER_CONNECTIONS = limit("other-connections", "10,000", ONLY_HTTP, "", row("connections of all protocols per node"), http("connections"))

# Clients that wait, cache or subscribe

BLOCKING_ROW, TRACKED_ROW = "memory for blocked commands such as `BLPOP`", "keys tracked for client-side caching"
# On a node without data, the buffer pool's ceiling is twice the pool's size.
BLOCKED = limit("blocked", "256 MiB", ONLY_RESP, "", row(BLOCKING_ROW, "512 256"))
BLOCKING_COMMAND = limit("blocking-command", "4 MiB", ONLY_RESP, "", row("size of a blocking command", "16,000"))
BEHIND_BLOCKED = limit("behind-blocked", "32 MiB", ONLY_RESP, "", row("data that a blocked client sends after its blocking command"))
TRACKED_KEYS = limit("tracked-keys", "1,000,000", ONLY_RESP, "", row(TRACKED_ROW))
TRACKED_BYTES = limit("tracked-bytes", "64 MiB", ONLY_RESP, "", row(TRACKED_ROW, "144"))
TRACKED_READ = limit("tracked-read", "8192", ONLY_RESP, "", row(TRACKED_ROW))
PREFIXES = limit("prefixes", "1024", ONLY_RESP, "", row("`CLIENT TRACKING` prefixes in `BCAST` mode"))
INVALIDATIONS_OF_ONE = limit("invalidations-of-one", "5 MiB", ONLY_RESP, "", row("queued invalidation messages"))
INVALIDATIONS = limit("invalidations", "64 MiB", ONLY_RESP, "", row("queued invalidation messages"))
CHANNEL = limit("channel", "64 KiB", COMMANDS, "CHANNEL_BYTES_MAX", row("size of a channel name or channel pattern"))
SUBSCRIPTION_BYTES = limit("subscription-bytes", "256 MiB", ONLY_RESP, "", row("subscriptions", "256"))
UNDELIVERED = limit("undelivered", "64 MiB", ONLY_RESP, "", row("pub/sub messages awaiting dispatch to subscribers"),
                    elsewhere=("crates/node/src/clients/pubsub/tests.rs::a_message_for_which_the_queue_has_no_space_is_refused",
                               "a client can't keep a node from delivering"))
BACKLOG = limit("backlog", "30", ONLY_RESP, "", row("pub/sub messages that another member has not acknowledged"),
                elsewhere=("crates/sim/tests/scenarios/messages.rs::a_subscriber_whose_paused_node_missed_messages_is_disconnected_and_sees_no_gap",
                           "a client can't pause a member"))
MESSAGES = limit("messages", "40 MiB", ONLY_RESP, "", row("unread pub/sub messages per node"))
RAISED_MESSAGES = limit("raised-messages", "300 MiB", ONLY_RESP)
WORKERS = limit("workers", "5,000", ONLY_RESP, "", row("The pool of a host with 4 GB"))
CHANNELS = limit("channels", "1,000,000", ONLY_RESP, "", row("The pool of a host with 4 GB"))

# HTTP

ADMIN_BODY = limit("http-admin-body", "64 KiB", ONLY_HTTP, "", http("the JSON body of a cluster, settings, lease or compaction request"))
PAIRS = limit("http-pairs", "524,287", ONLY_HTTP, "", http("pairs in one `POST /key`"))
HTTP_COMMANDS = limit("http-commands", "16,384", ONLY_HTTP, "", http("commands in one request"))
HTTP_ARGUMENTS = limit("http-arguments", "131,072", ONLY_HTTP, "", http("commands in one request"))
HEAD = limit("http-head", "64 KiB", ONLY_HTTP, "HTTP_HEADER_BYTES_MAX", http("the request line and headers"))
HEADERS = limit("http-headers", "100", ONLY_HTTP, "", http("the request line and headers"))
LINGER = limit("http-discarded", "40 MiB", ONLY_HTTP, "HTTP_LINGER_BYTES_MAX", http("A request may be refused before its body has arrived"))
LISTED_KEYS = limit("http-listed-keys", "1000", ONLY_HTTP, "", http("keys and prefixes together"))
LISTED_VERSIONED = limit("http-listed-versioned-keys", "10,000", ONLY_HTTP, "", http("| `limit` | 1 to"))
EVENT_READERS = limit("http-event-readers", "1024", ONLY_HTTP, "", http("readers of `/v1/events`"))
HEAD_TIME = limit("http-head-time", "10", ONLY_HTTP, "", http("time to send the headers", "20"), row("HTTP", "20"))
STALL_TIME = limit("http-stall-time", "75", ONLY_HTTP, "", http("a stalled request or response"))
IDLE_TIME = limit("http-idle-time", "620", ONLY_HTTP, "", http("idle time between requests"),
                  elsewhere=("crates/http/src/tests/limits.rs::an_idle_connection_stays_open_for_ten_minutes_and_is_closed_soon_after",
                             "it would wait for ten minutes"))

# Clients that have not logged in

SILENT_ROW = "Has sent nothing, or is in the TLS handshake"
STRANGER_TIME = limit("stranger-time", "60", [RESP, GRPC], "", row(SILENT_ROW), row("Redis"), row("etcd", "30"))
SILENT_IN_A_CROWD = limit("silent-in-a-crowd", "5", ONLY_RESP, "", row(SILENT_ROW),
                          elsewhere=("crates/embed/src/places.rs::a_connection_that_sends_nothing_loses_its_permit_when_another_needs_it",
                                     "on a loaded machine, filling a node takes longer than that"))
HANDSHAKE = limit("handshake", "64 KiB", ONLY_RESP, "", row(SILENT_ROW))
STRANGERS = limit("strangers", "9,999", ONLY_RESP)
LOGINS = limit("logins", "400", ONLY_RESP)
STRANGER_ARGUMENTS = limit("stranger-arguments", "10", ONLY_RESP, "", row("Redis"))
STRANGER_ARGUMENT = limit("stranger-argument", "16 KiB", ONLY_RESP, "", row("Redis"))
STRANGER_CALLS = limit("stranger-calls", "16", ONLY_GRPC, "ETCD_STRANGER_CALLS_MAX", row("etcd"))
STRANGER_REQUEST = limit("stranger-request", "8 KiB", ETCD, "ETCD_STRANGER_BYTES_MAX", row("etcd"))

# With shards

ROUTED_MESSAGES = limit("routed-messages", "64 MiB", ONLY_RESP, "",
                        row("with shards: keyspace events and messages from scripts, queued for publication by the root group"),
                        elsewhere=("crates/node/src/clients/pubsub/root_hub.rs::messages_that_overflow_the_queue_to_the_root_group_are_counted_as_lost",
                                   "a client can't keep the root from taking them"))

# The cluster

VOTERS = limit("voters", "7", ONLY_HTTP, "VOTERS_MAX", row("cluster size"))
MEMBERS = limit("members", "32", ONLY_HTTP, "MEMBERS_MAX", row("cluster size"))
SHARDS = limit("shards", "128", ONLY_HTTP, "SHARDS_MAX", row("shards per cluster"),
               elsewhere=("crates/shards/src/machine/placement/tests.rs::the_maximum_of_128_shards_fits_on_six_nodes_and_no_split_exceeds_it",
                          "it needs six machines"))
MACHINE_SHARDS = limit("machine-shards", "64", ONLY_HTTP, "MACHINE_SHARDS_MAX", row("shards per node"),
               elsewhere=("tests/processes/shards/machines.rs::the_maximum_of_64_shards_uses_a_bounded_number_of_threads_and_65_is_rejected",
                        "it needs a cluster of its own"))
NAMESPACE_PREFIXES = limit("namespace-prefixes", "256", ONLY_HTTP, "PREFIXES_MAX", row("prefixes of all namespaces, or of the cache list"))
PREFIX_LENGTH = limit("prefix-length", "128", ONLY_HTTP, "PREFIX_BYTES_MAX", row("prefix of a namespace or a cache"))
PLAN_TIME = limit("plan-time", "3,600", ONLY_HTTP, "", row("`quorate shard plan`"))
PLAN_WATCHES = limit("plan-watches", "4", ONLY_HTTP, "", row("`quorate shard plan`"))
PLAN_GROUPS = limit("plan-groups", "32", ONLY_HTTP, "", row("report of `quorate shard plan`"))
PLAN_CLIENTS = limit("plan-clients", "8", ONLY_HTTP, "", row("report of `quorate shard plan`"))
PLAN_PREFIXES = limit("plan-prefixes", "1,024", ONLY_HTTP, "", row("report of `quorate shard plan`"))
NODE_NAME = limit("node-name", "64", ONLY_HTTP, "ID_BYTES_MAX", Place("docs/reference/settings.md", "The name of this node"))

# Constants of limits.rs that only pace the work. They reject nothing, and clients cannot observe their values.
PACES = {
    "ENTRY_BYTES_TARGET": "where a batch is closed",
    "UNSTAGED_COMMANDS_MAX": "where a transaction is staged; `transaction` goes through it",
    "OUTPUT_BYTES_PAUSE": "where a connection waits for its client; `unread-of-one` goes through it",
    "UNREAD_PAUSE_MS_MAX": "how long it waits",
    "LEASE_STEP_MS_MAX": "the longest step of the lease clock",
}

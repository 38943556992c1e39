"""The tables that measure every data command on a small and a large value. `table.py` describes their syntax."""

from ..data import evalsha
from ..table import Table
from . import fills

# The small and the large value size: in bytes for strings, and in elements for collections.
BYTES = 16, 100_000
ELEMENTS = 10, 5000
# The commands that traverse a value, whatever its type.
WHOLE_VALUE = """
    [linear] COPY <k> <t> REPLACE
    [linear] +COPY <k> <t>; DEL <t>
    [linear] DUMP <k>
    [linear] RESTORE <t> 0 PAYLOAD REPLACE
    RENAME <k> <t>; +RENAME <t> <k>"""

TABLES = [
    Table("string", BYTES, fills.string, WHOLE_VALUE + """
    [linear] GET <k>
    [linear] SET <k> <V>
    [linear] SETNX <t> <V>; +DEL <t>
    [linear] SETEX <k> 3600 <V>
    [linear] PSETEX <k> 3600000 <V>
    [linear] GETSET <k> <V>
    [linear] GETDEL <k>; +SET <k> <V>
    [linear] GETEX <k> EX 3600
    [linear] MGET <k> <k2>
    [linear] MSET <k> <V> <k2> <V>
    [linear] MSETNX <t> <V> <t>:2 <V>; +DEL <t> <t>:2
    [linear] MSETEX 2 <k> <V> <k2> <V> EX 3600
    [linear] DELIFEQ <k> <V>; +SET <k> <V>
    [linear redis] DELEX <k> IFEQ <V>; +SET <k> <V>
    [linear redis] DIGEST <k>
    STRLEN <k>
    GETRANGE <k> <i> <j>
    SUBSTR <k> <i> <j>
    SETRANGE <k> <i> x
    [changes] APPEND <k> x"""),
    Table("string", (16, 500), fills.string, "[linear] LCS <k> <k2>"),
    Table("counter", (3, 15), fills.counter, """
    INCR <k>
    DECR <k>
    INCRBY <k> 7
    DECRBY <k> 7
    INCRBYFLOAT <k> 0.5"""),
    Table("bitmap", BYTES, fills.string, """
    GETBIT <k> <i>
    [linear] BITCOUNT <k>
    [linear] BITOP XOR <t> <k> <k2>
    BITFIELD_RO <k> GET u8 #<i>
    BITFIELD <k> INCRBY u8 #<i> 1
    SETBIT <k> <i> 1; +SETBIT <k> <i> 0"""),
    Table("bitmap", BYTES, fills.last_bit, "[linear] BITPOS <k> 1"),
    Table("hyperloglog", ELEMENTS, fills.sketch, """
    PFCOUNT <k>
    [linear as=union] PFCOUNT <k> <k2>
    [linear] PFMERGE <t> <k> <k2>
    [empty] PFADD <k> <m>
    [linear changes as=after-add] +PFADD <k> <n>; PFCOUNT <k>"""),
    Table("hash", ELEMENTS, fills.hash_, WHOLE_VALUE + """
    HGET <k> <m>
    HMGET <k> <m> <mj> <first>
    HEXISTS <k> <m>
    HLEN <k>
    HSTRLEN <k> <m>
    [linear] HGETALL <k>
    [linear] HKEYS <k>
    [linear] HVALS <k>
    HSCAN <k> 0 COUNT 10
    HRANDFIELD <k> 3 WITHVALUES
    [empty] HSET <k> <m> <n>
    HMSET <k> <m> <n> <mj> <n>
    HSETNX <k> new <v>; +HDEL <k> new
    HDEL <k> <m>; +HSET <k> <m> <v>
    HGETDEL <k> FIELDS 1 <m>; +HSET <k> <m> <v>
    HINCRBY <k> visits 1
    HINCRBYFLOAT <k> balance 0.5"""),
    Table("hash", ELEMENTS, fills.expiring_hash, """
    HTTL <k> FIELDS 1 <m>
    HPTTL <k> FIELDS 1 <m>
    HEXPIRETIME <k> FIELDS 1 <m>
    HPEXPIRETIME <k> FIELDS 1 <m>
    HEXPIRE <k> 3600 FIELDS 1 <m>
    HPEXPIRE <k> 3600000 FIELDS 1 <m>
    HEXPIREAT <k> <future> FIELDS 1 <m>
    HPEXPIREAT <k> <future>000 FIELDS 1 <m>
    HPERSIST <k> FIELDS 1 <m>; +HEXPIRE <k> 3600 FIELDS 1 <m>
    HSETEX <k> EX 3600 FIELDS 1 <m> <v>
    HGETEX <k> EX 3600 FIELDS 1 <m>"""),
    Table("list", ELEMENTS, fills.list_, WHOLE_VALUE + """
    LLEN <k>
    LINDEX <k> <i>
    LRANGE <k> <i> <j>
    [linear as=all] LRANGE <k> 0 -1
    [linear] LPOS <k> <m>
    [linear] SORT_RO <k> ALPHA
    [linear] SORT <k> ALPHA DESC STORE <t>
    LSET <k> <i> <m>
    LPUSH <k> <v>; +LPOP <k>
    RPUSH <k> <v>; +RPOP <k>
    LPUSHX <k> <v>; +LPOP <k>
    RPUSHX <k> <v>; +RPOP <k>
    LPOP <k>; +LPUSH <k> <first>
    RPOP <k>; +RPUSH <k> <last>
    LMPOP 1 <k> LEFT; +LPUSH <k> <first>
    BLPOP <k> 1; +LPUSH <k> <first>
    BRPOP <k> 1; +RPUSH <k> <last>
    BLMPOP 1 1 <k> LEFT; +LPUSH <k> <first>
    +LPUSH <k> <v>; LTRIM <k> 1 -1
    [linear] LINSERT <k> BEFORE <m> new; +LREM <k> 1 new
    [linear] LREM <k> 1 <m>; +RPUSH <k> <m>
    LMOVE <k> <k> LEFT RIGHT
    BLMOVE <k> <k> LEFT RIGHT 1
    RPOPLPUSH <k> <k>
    BRPOPLPUSH <k> <k> 1
    [linear] RESTORE-PIECE <t> 0 REPLACE list <all> => DEL <t>; RPUSH <t> <all>"""),
    Table("set", ELEMENTS, fills.set_, WHOLE_VALUE + """
    SISMEMBER <k> <m>
    SMISMEMBER <k> <m> <mj> missing
    SCARD <k>
    [linear] SMEMBERS <k>
    SRANDMEMBER <k> 3
    SSCAN <k> 0 COUNT 10
    [linear] SINTER <k> <k2>
    [linear] SINTERCARD 2 <k> <k2>
    [linear] SINTERSTORE <t> <k> <k2>
    [linear] SUNION <k> <k2>
    [linear] SUNIONSTORE <t> <k> <k2>
    [linear] SDIFF <k> <k2>
    [linear] SDIFFSTORE <t> <k> <k2>
    SADD <k> new; +SREM <k> new
    SREM <k> <m>; +SADD <k> <m>
    SMOVE <k> <t> <m>; +SMOVE <t> <k> <m>
    [changes] +SADD <k> new:<n>; SPOP <k>"""),
    Table("zset", ELEMENTS, fills.sorted_set, WHOLE_VALUE + """
    ZCARD <k>
    ZSCORE <k> <m>
    ZMSCORE <k> <m> <mj> missing
    ZRANK <k> <m>
    ZREVRANK <k> <m>
    ZCOUNT <k> <i> +inf
    ZRANGE <k> <i> <j> WITHSCORES
    [linear as=all] ZRANGE <k> 0 -1 WITHSCORES
    ZREVRANGE <k> <i> <j>
    ZRANGEBYSCORE <k> <i> <j>
    [as=offset] ZRANGEBYSCORE <k> -inf +inf LIMIT <i> 10
    ZREVRANGEBYSCORE <k> <j> <i>
    ZRANDMEMBER <k> 3 WITHSCORES
    ZSCAN <k> 0 COUNT 10
    [linear] ZRANGESTORE <t> <k> 0 -1
    [linear] ZUNION 2 <k> <k2> WITHSCORES
    [linear] ZINTER 2 <k> <k2> WITHSCORES
    [linear] ZDIFF 2 <k> <k2> WITHSCORES
    [linear] ZINTERCARD 2 <k> <k2>
    [linear] ZUNIONSTORE <t> 2 <k> <k2>
    [linear] ZINTERSTORE <t> 2 <k> <k2>
    [linear] ZDIFFSTORE <t> 2 <k> <k2>
    ZADD <k> <i> new; +ZREM <k> new
    ZINCRBY <k> 3 <m>; +ZINCRBY <k> -3 <m>
    ZREM <k> <m>; +ZADD <k> <i> <m>
    ZREMRANGEBYRANK <k> <i> <i>; +ZADD <k> <i> <m>
    ZREMRANGEBYSCORE <k> <i> <i>; +ZADD <k> <i> <m>
    ZPOPMIN <k>; +ZADD <k> 0 <first>
    ZPOPMAX <k>; +ZADD <k> <size> <last>
    ZMPOP 1 <k> MIN; +ZADD <k> 0 <first>
    BZPOPMIN <k> 1; +ZADD <k> 0 <first>
    BZPOPMAX <k> 1; +ZADD <k> <size> <last>
    BZMPOP 1 1 <k> MIN; +ZADD <k> 0 <first>"""),
    Table("zset", ELEMENTS, fills.equal_scores, """
    ZLEXCOUNT <k> [<m> +
    ZRANGEBYLEX <k> [<m> [<mj>
    ZREVRANGEBYLEX <k> [<mj> [<m>
    ZREMRANGEBYLEX <k> [<m> [<m>; +ZADD <k> 0 <m>"""),
    Table("geo", ELEMENTS, fills.places, """
    GEODIST <k> <m> <first>
    GEOHASH <k> <m>
    GEOPOS <k> <m>
    [linear] GEOSEARCH <k> FROMMEMBER <m> BYBOX 10 10 km ASC WITHDIST
    [linear] GEOSEARCHSTORE <t> <k> FROMMEMBER <m> BYRADIUS 5 km
    [linear] GEORADIUS <k> <position> 30 km ASC COUNT 20
    [linear] GEORADIUS_RO <k> <position> 30 km
    [linear] GEORADIUSBYMEMBER <k> <m> 5 km WITHCOORD
    [linear] GEORADIUSBYMEMBER_RO <k> <m> 5 km
    [empty] GEOADD <k> <position> <m>"""),
    Table("stream", ELEMENTS, fills.stream, WHOLE_VALUE + """
    XLEN <k>
    XRANGE <k> <id> + COUNT 10
    [linear as=all] XRANGE <k> - +
    XREVRANGE <k> <id> - COUNT 10
    XREAD COUNT 10 STREAMS <k> <i>-0
    XPENDING <k> workers
    [as=range] XPENDING <k> workers <id> + 10
    XINFO STREAM <k>
    XINFO GROUPS <k>
    XINFO CONSUMERS <k> workers
    XCLAIM <k> workers worker 0 <id>
    XAUTOCLAIM <k> workers worker 0 <id> COUNT 10
    XACK <k> workers <id>; +XCLAIM <k> workers worker 0 <id> FORCE JUSTID
    XGROUP CREATE <k> new $; +XGROUP DESTROY <k> new
    +XGROUP CREATE <k> new 0; +XREADGROUP GROUP new worker COUNT 10 STREAMS <k> >; XGROUP DESTROY <k> new
    XGROUP CREATECONSUMER <k> workers new; +XGROUP DELCONSUMER <k> workers new
    +XCLAIM <k> tail new 0 <id> FORCE JUSTID; XGROUP DELCONSUMER <k> tail new
    XGROUP SETID <k> workers <id>
    XSETID <k> <n>-1
    +XADD <k> <n>-1 field <v>; XDEL <k> <n>-1
    [redis] +XADD <k> <n>-1 field <v>; XDELEX <k> DELREF IDS 1 <n>-1
    [redis] XNACK <k> workers FAIL IDS 1 <id>; +XCLAIM <k> workers worker 0 <id> JUSTID
    [redis] +XADD <k> <n>-1 field <v>; +XREADGROUP GROUP tail worker STREAMS <k> >; XACKDEL <k> tail IDS 1 <n>-1
    +XADD <k> <n>-1 field <v>; XREADGROUP GROUP tail worker STREAMS <k> >; +XACK <k> tail <n>-1
    +XADD <k> <n>-1 field <v>; XTRIM <k> MAXLEN <size>
    [changes] XADD <k> MAXLEN <size> * field <v>"""),
    Table("key", ELEMENTS, fills.expiring_key, """
    EXISTS <k>
    TYPE <k>
    TOUCH <k>
    TTL <k>
    PTTL <k>
    EXPIRETIME <k>
    PEXPIRETIME <k>
    OBJECT ENCODING <k>
    OBJECT REFCOUNT <k>
    [empty] OBJECT IDLETIME <k>
    [empty lfu] OBJECT FREQ <k>
    EXPIRE <k> 3600
    PEXPIRE <k> 3600000
    EXPIREAT <k> <future>
    PEXPIREAT <k> <future>000
    PERSIST <k>; +EXPIRE <k> 3600
    RENAMENX <k> <t>; +RENAMENX <t> <k>
    MOVE <k> 1; +SELECT 1; +MOVE <k> 0; +SELECT 0
    [linear] +COPY <k> <t>; UNLINK <t>
    [linear] +COPY <k> <t> DB 1; +SELECT 1; FLUSHDB; +SELECT 0"""),
    Table("keyspace", (100, 100_000), fills.keyspace, """
    DBSIZE
    RANDOMKEY
    SCAN 0 COUNT 100
    [linear] KEYS <m>*
    SWAPDB 0 1; +SWAPDB 0 1""", is_whole=True),
    Table("keyspace", ELEMENTS, fills.nothing, "[linear] +MSET <all> <all>; FLUSHALL"),
    Table("script", BYTES, fills.scripted_string, f"""
    [linear] EVAL {fills.WRITE} 1 <k> <V>
    [linear] {evalsha(fills.WRITE)} 1 <k> <V>
    [linear] FCALL write 1 <k> <V>
    [linear] EVAL_RO {fills.READ} 1 <k>
    [linear] {evalsha(fills.READ, "EVALSHA_RO")} 1 <k>
    [linear] FCALL_RO read 1 <k>
    [linear as=read] {evalsha(fills.READ)} 1 <k>
    [linear] +MULTI; +GET <k>; +SET <k> <V>; EXEC"""),
    Table("json", ELEMENTS, fills.document, """
    [linear] JSON.GET <k> => HGETALL <k>; LRANGE <k>:array 0 -1
    [linear] JSON.RESP <k> => HGETALL <k>; LRANGE <k>:array 0 -1
    [as=path] JSON.GET <k> $.object.f4 => HGET <k> f4
    JSON.MGET <k> <k2> $.name => HGET <k> name; HGET <k2> name
    JSON.TYPE <k> $.name => HEXISTS <k> name
    JSON.STRLEN <k> $.name => HSTRLEN <k> name
    JSON.OBJLEN <k> $.object => HLEN <k>
    [linear] JSON.OBJKEYS <k> $.object => HKEYS <k>
    JSON.ARRLEN <k> $.array => LLEN <k>:array
    [linear] JSON.ARRINDEX <k> $.array "<m>" => LPOS <k>:array <m>
    JSON.DEBUG MEMORY <k> => MEMORY USAGE <k>
    JSON.SET <k> $.object.f4 <n> => HSET <k> f4 <n>
    JSON.MSET <k> $.object.f4 <n> <k2> $.object.f4 <n> => MULTI; HSET <k> f4 <n>; HSET <k2> f4 <n>; EXEC
    JSON.MERGE <k> $.object {"f3":<n>,"f4":<n>} => HSET <k> f3 <n> f4 <n>
    JSON.DEL <k> $.flag; +JSON.SET <k> $.flag true => HDEL <k> flag; HSET <k> flag true
    JSON.FORGET <k> $.flag; +JSON.SET <k> $.flag true => HDEL <k> flag; HSET <k> flag true
    JSON.CLEAR <k> $.count; +JSON.SET <k> $.count 1 => HSET <k> count 0; HSET <k> count 1
    JSON.TOGGLE <k> $.flag => HSET <k> flag <n>
    JSON.NUMINCRBY <k> $.count 1 => HINCRBY <k> count 1
    JSON.NUMMULTBY <k> $.count -1 => HINCRBY <k> count 1
    JSON.NUMPOWBY <k> $.count 1 => HINCRBY <k> count 1
    JSON.STRAPPEND <k> $.name "b"; +JSON.SET <k> $.name "a" => HSET <k> name ab; HSET <k> name a
    JSON.ARRAPPEND <k> $.array <n>; +JSON.ARRPOP <k> $.array => RPUSH <k>:array <n>; RPOP <k>:array
    JSON.ARRINSERT <k> $.array 0 <n>; +JSON.ARRPOP <k> $.array 0 => LPUSH <k>:array <n>; LPOP <k>:array
    JSON.ARRPOP <k> $.array; +JSON.ARRAPPEND <k> $.array "<m>" => RPOP <k>:array; RPUSH <k>:array <m>
    +JSON.ARRAPPEND <k> $.array "<m>"; JSON.ARRTRIM <k> $.array 1 -1 => RPUSH <k>:array <m>; LTRIM <k>:array 1 -1""", fills.document_by_hand),
    Table("search", (100, 10_000), fills.indexed_products, """
    [linear as=tag] FT.SEARCH products @colour:{c3} SORTBY price DIALECT 2 => SORT_RO colour:c3 BY *->price LIMIT 0 10 GET *->name GET *->price
    [as=word] FT.SEARCH products word<i> DIALECT 2 => SMEMBERS word<i>; HGETALL product:<i>
    [linear as=range] FT.SEARCH products @price<5000 NOCONTENT DIALECT 2 => ZCOUNT prices 0 5000; ZRANGEBYSCORE prices 0 5000 LIMIT 0 10
    FT.INFO products => HGETALL product:0; ZCARD prices
    FT._LIST => SMEMBERS word0
    [alone] FT.CREATE <t> PREFIX 1 product: SCHEMA price NUMERIC; +FT.DROPINDEX <t> => COPY prices <t>; DEL <t>
    [alone] +FT.CREATE <t> PREFIX 1 product: SCHEMA colour TAG; FT.DROPINDEX <t> => COPY prices <t>; DEL <t>""",
          fills.products_by_hand, is_whole=True),
    Table("versioned", BYTES, fills.nothing, """
    [alone] VKV.IMPORT BEGIN 9; +VKV.IMPORT ADD 9 KEY <k> <V> 2 2 1 0; +VKV.IMPORT ABORT => SET lock 1; SET <k> <V>; DEL lock <k>
    [alone] +VKV.PUT <k> <V>; VKV.COMPACT <count> => SET <k> <V>; XADD history * value <V>; XTRIM history MAXLEN 1"""),
    Table("versioned", BYTES, fills.versioned_key, """
    [linear] VKV.RANGE <k> => GET <k>
    [linear] +VKV.PUT <k> <V>; VKV.DEL <k> => SET <k> <V>; XADD <t> MAXLEN 9 * value <V>; DEL <k>; XADD <t> * deleted <k>
    [linear] VKV.PUT <k> <V> => SET <k> <V>; XADD <t> MAXLEN 9 * value <V>
    [linear] VKV.TXN IF <k> MOD > 0 THEN PUT <k> <V> => MULTI; SET <k> <V> XX; XADD <t> MAXLEN 9 * value <V>; EXEC
    [linear] VKV.LEASE GRANT 60 ID <n>; +VKV.PUT <t> <V> LEASE <n>; +VKV.LEASE REVOKE <n> => SET <n> 1 EX 60; SET <t> <V>; DEL <n> <t>
    [alone] VKV.CHANGES k: PREFIX FROM 2 LIMIT 1 => XRANGE <k>:history - + COUNT 1""", fills.versioned_key_by_hand),
]

# Rows with the same servers run together, because a change of servers also loads the data again.
ROWS = sorted((row for table in TABLES for row in table.rows()), key=lambda row: (row.peer != "Valkey", row.peer))

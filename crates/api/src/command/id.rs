//! Assigns the numeric IDs that identify commands in the log. An ID is never changed or reused.

/// The numeric ID that identifies a command in the Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u16)]
pub enum CommandId {
    /// GET.
    Get = 1,
    /// SET.
    Set = 2,
    /// SETNX.
    Setnx = 3,
    /// SETEX.
    Setex = 4,
    /// PSETEX.
    Psetex = 5,
    /// GETSET.
    Getset = 6,
    /// GETDEL.
    Getdel = 7,
    /// GETEX.
    Getex = 8,
    /// MGET.
    Mget = 9,
    /// MSET.
    Mset = 10,
    /// MSETNX.
    Msetnx = 11,
    /// APPEND.
    Append = 12,
    /// STRLEN.
    Strlen = 13,
    /// GETRANGE.
    Getrange = 14,
    /// SUBSTR.
    Substr = 15,
    /// SETRANGE.
    Setrange = 16,
    /// INCR.
    Incr = 17,
    /// DECR.
    Decr = 18,
    /// INCRBY.
    Incrby = 19,
    /// DECRBY.
    Decrby = 20,
    /// INCRBYFLOAT.
    Incrbyfloat = 21,
    /// LCS.
    Lcs = 22,
    /// DELEX.
    Delex = 23,
    /// DELIFEQ.
    Delifeq = 24,
    /// DIGEST.
    Digest = 25,
    /// MSETEX.
    Msetex = 26,
    /// SET.DIGEST.
    SetDigest = 27,
    /// DEL.
    Del = 64,
    /// UNLINK.
    Unlink = 65,
    /// EXISTS.
    Exists = 66,
    /// TYPE.
    Type = 67,
    /// TOUCH.
    Touch = 68,
    /// EXPIRE.
    Expire = 69,
    /// PEXPIRE.
    Pexpire = 70,
    /// EXPIREAT.
    Expireat = 71,
    /// PEXPIREAT.
    Pexpireat = 72,
    /// TTL.
    Ttl = 73,
    /// PTTL.
    Pttl = 74,
    /// EXPIRETIME.
    Expiretime = 75,
    /// PEXPIRETIME.
    Pexpiretime = 76,
    /// PERSIST.
    Persist = 77,
    /// RENAME.
    Rename = 78,
    /// RENAMENX.
    Renamenx = 79,
    /// COPY.
    Copy = 80,
    /// MOVE.
    Move = 81,
    /// KEYS.
    Keys = 82,
    /// SCAN.
    Scan = 83,
    /// RANDOMKEY.
    Randomkey = 84,
    /// DBSIZE.
    Dbsize = 85,
    /// FLUSHDB.
    Flushdb = 86,
    /// FLUSHALL.
    Flushall = 87,
    /// SWAPDB.
    Swapdb = 88,
    /// OBJECT.
    Object = 89,
    /// DUMP.
    Dump = 90,
    /// RESTORE.
    Restore = 91,
    /// SORT.
    Sort = 92,
    /// SORT_RO.
    SortRo = 93,
    /// MEMORY.
    Memory = 94,
    /// MULTI.
    Multi = 128,
    /// EXEC.
    Exec = 129,
    /// DISCARD.
    Discard = 130,
    /// WATCH.
    Watch = 131,
    /// UNWATCH.
    Unwatch = 132,
    /// PING.
    Ping = 160,
    /// ECHO.
    Echo = 161,
    /// HELLO.
    Hello = 162,
    /// AUTH.
    Auth = 163,
    /// QUIT.
    Quit = 164,
    /// RESET.
    Reset = 165,
    /// SELECT.
    Select = 166,
    /// CLIENT.
    Client = 167,
    /// READONLY.
    Readonly = 168,
    /// READWRITE.
    Readwrite = 169,
    /// TIME.
    Time = 192,
    /// COMMAND.
    Command = 193,
    /// CONFIG.
    Config = 194,
    /// INFO.
    Info = 195,
    /// ROLE.
    Role = 196,
    /// LEADER.
    Leader = 197,
    /// WAIT.
    Wait = 198,
    /// DEBUG.
    Debug = 199,
    /// ACL.
    Acl = 200,
    /// WAITAOF.
    Waitaof = 650,
    /// REPLCONF.
    Replconf = 654,
    /// SYNC.
    Sync = 655,
    /// SLOWLOG.
    Slowlog = 656,
    /// LATENCY.
    Latency = 657,
    /// MONITOR.
    Monitor = 658,
    /// HOTKEYS.
    Hotkeys = 659,
    /// PUBLISH.
    Publish = 480,
    /// SUBSCRIBE.
    Subscribe = 481,
    /// UNSUBSCRIBE.
    Unsubscribe = 482,
    /// PSUBSCRIBE.
    Psubscribe = 483,
    /// PUNSUBSCRIBE.
    Punsubscribe = 484,
    /// SPUBLISH.
    Spublish = 485,
    /// SSUBSCRIBE.
    Ssubscribe = 486,
    /// SUNSUBSCRIBE.
    Sunsubscribe = 487,
    /// PUBSUB.
    Pubsub = 488,
    /// KV.GET.
    KvGet = 240,
    /// KV.PUT.
    KvPut = 241,
    /// KV.DELETE.
    KvDelete = 242,
    /// REVISIONS.
    Revisions = 243,
    /// KV.CONTENT.
    KvContent = 244,
    /// KV.RESTORE.
    KvRestore = 245,
    /// ACL.PUT.
    AclPut = 246,
    /// ACL.DELETE.
    AclDelete = 247,
    /// KEY.EVENTS.
    KeyEvents = 248,
    /// STAGE.BEGIN.
    StageBegin = 252,
    /// STAGE.PUT.
    StagePut = 253,
    /// STAGE.PUBLISH.
    StagePublish = 254,
    /// STAGE.DROP.
    StageDrop = 255,
    /// HSET.
    Hset = 256,
    /// HMSET.
    Hmset = 257,
    /// HSETNX.
    Hsetnx = 258,
    /// HGET.
    Hget = 259,
    /// HMGET.
    Hmget = 260,
    /// HDEL.
    Hdel = 261,
    /// HEXISTS.
    Hexists = 262,
    /// HLEN.
    Hlen = 263,
    /// HSTRLEN.
    Hstrlen = 264,
    /// HGETALL.
    Hgetall = 265,
    /// HKEYS.
    Hkeys = 266,
    /// HVALS.
    Hvals = 267,
    /// HINCRBY.
    Hincrby = 268,
    /// HINCRBYFLOAT.
    Hincrbyfloat = 269,
    /// HSCAN.
    Hscan = 270,
    /// HRANDFIELD.
    Hrandfield = 271,
    /// HEXPIRE.
    Hexpire = 272,
    /// HPEXPIRE.
    Hpexpire = 273,
    /// HEXPIREAT.
    Hexpireat = 274,
    /// HPEXPIREAT.
    Hpexpireat = 275,
    /// HPERSIST.
    Hpersist = 276,
    /// HTTL.
    Httl = 277,
    /// HPTTL.
    Hpttl = 278,
    /// HEXPIRETIME.
    Hexpiretime = 279,
    /// HPEXPIRETIME.
    Hpexpiretime = 280,
    /// HSETEX.
    Hsetex = 281,
    /// HGETEX.
    Hgetex = 282,
    /// HGETDEL.
    Hgetdel = 283,
    /// ZADD.
    Zadd = 288,
    /// ZINCRBY.
    Zincrby = 289,
    /// ZREM.
    Zrem = 290,
    /// ZCARD.
    Zcard = 291,
    /// ZSCORE.
    Zscore = 292,
    /// ZMSCORE.
    Zmscore = 293,
    /// ZRANK.
    Zrank = 294,
    /// ZREVRANK.
    Zrevrank = 295,
    /// ZCOUNT.
    Zcount = 296,
    /// ZLEXCOUNT.
    Zlexcount = 297,
    /// ZRANGE.
    Zrange = 298,
    /// ZRANGESTORE.
    Zrangestore = 299,
    /// ZREVRANGE.
    Zrevrange = 300,
    /// ZRANGEBYSCORE.
    Zrangebyscore = 301,
    /// ZREVRANGEBYSCORE.
    Zrevrangebyscore = 302,
    /// ZRANGEBYLEX.
    Zrangebylex = 303,
    /// ZREVRANGEBYLEX.
    Zrevrangebylex = 304,
    /// ZREMRANGEBYRANK.
    Zremrangebyrank = 305,
    /// ZREMRANGEBYSCORE.
    Zremrangebyscore = 306,
    /// ZREMRANGEBYLEX.
    Zremrangebylex = 307,
    /// ZPOPMIN.
    Zpopmin = 308,
    /// ZPOPMAX.
    Zpopmax = 309,
    /// ZMPOP.
    Zmpop = 310,
    /// ZRANDMEMBER.
    Zrandmember = 311,
    /// ZSCAN.
    Zscan = 312,
    /// ZUNION.
    Zunion = 313,
    /// ZINTER.
    Zinter = 314,
    /// ZDIFF.
    Zdiff = 315,
    /// ZUNIONSTORE.
    Zunionstore = 316,
    /// ZINTERSTORE.
    Zinterstore = 317,
    /// ZDIFFSTORE.
    Zdiffstore = 318,
    /// ZINTERCARD.
    Zintercard = 319,
    /// BZPOPMIN.
    Bzpopmin = 320,
    /// BZPOPMAX.
    Bzpopmax = 321,
    /// BZMPOP.
    Bzmpop = 322,
    /// ZSET.RETURN.
    ZsetReturn = 323,
    /// SADD.
    Sadd = 336,
    /// SREM.
    Srem = 337,
    /// SMOVE.
    Smove = 338,
    /// SPOP.
    Spop = 339,
    /// SISMEMBER.
    Sismember = 340,
    /// SMISMEMBER.
    Smismember = 341,
    /// SCARD.
    Scard = 342,
    /// SMEMBERS.
    Smembers = 343,
    /// SRANDMEMBER.
    Srandmember = 344,
    /// SSCAN.
    Sscan = 345,
    /// SINTER.
    Sinter = 346,
    /// SINTERCARD.
    Sintercard = 347,
    /// SINTERSTORE.
    Sinterstore = 348,
    /// SUNION.
    Sunion = 349,
    /// SUNIONSTORE.
    Sunionstore = 350,
    /// SDIFF.
    Sdiff = 351,
    /// SDIFFSTORE.
    Sdiffstore = 352,
    /// LPUSH.
    Lpush = 368,
    /// RPUSH.
    Rpush = 369,
    /// LPUSHX.
    Lpushx = 370,
    /// RPUSHX.
    Rpushx = 371,
    /// LPOP.
    Lpop = 372,
    /// RPOP.
    Rpop = 373,
    /// LLEN.
    Llen = 374,
    /// LINDEX.
    Lindex = 375,
    /// LRANGE.
    Lrange = 376,
    /// LPOS.
    Lpos = 377,
    /// LSET.
    Lset = 378,
    /// LINSERT.
    Linsert = 379,
    /// LREM.
    Lrem = 380,
    /// LTRIM.
    Ltrim = 381,
    /// LMOVE.
    Lmove = 382,
    /// RPOPLPUSH.
    Rpoplpush = 383,
    /// LMPOP.
    Lmpop = 384,
    /// BLPOP.
    Blpop = 385,
    /// BRPOP.
    Brpop = 386,
    /// BLMOVE.
    Blmove = 387,
    /// BRPOPLPUSH.
    Brpoplpush = 388,
    /// BLMPOP.
    Blmpop = 389,
    /// LIST.RETURN.
    ListReturn = 390,
    /// LIST.UNMOVE.
    ListUnmove = 391,
    /// XADD.
    Xadd = 400,
    /// XLEN.
    Xlen = 401,
    /// XRANGE.
    Xrange = 402,
    /// XREVRANGE.
    Xrevrange = 403,
    /// XDEL.
    Xdel = 404,
    /// XTRIM.
    Xtrim = 405,
    /// XREAD.
    Xread = 406,
    /// XREADGROUP.
    Xreadgroup = 407,
    /// XGROUP.
    Xgroup = 408,
    /// XACK.
    Xack = 409,
    /// XPENDING.
    Xpending = 410,
    /// XCLAIM.
    Xclaim = 411,
    /// XAUTOCLAIM.
    Xautoclaim = 412,
    /// XINFO.
    Xinfo = 413,
    /// XSETID.
    Xsetid = 414,
    /// XDELEX.
    Xdelex = 415,
    /// XACKDEL.
    Xackdel = 416,
    /// XNACK.
    Xnack = 417,
    /// STREAM.RETURN.
    StreamReturn = 418,
    /// EVAL.
    Eval = 460,
    /// EVALSHA.
    Evalsha = 461,
    /// EVAL_RO.
    EvalRo = 462,
    /// EVALSHA_RO.
    EvalshaRo = 463,
    /// SCRIPT.
    Script = 464,
    /// SCRIPT.LOAD.
    ScriptLoad = 465,
    /// SCRIPT.KEEP.
    ScriptKeep = 466,
    /// SCRIPT.EXISTS.
    ScriptExists = 467,
    /// SCRIPT.FLUSH.
    ScriptFlush = 468,
    /// SCRIPT.USED.
    ScriptUsed = 469,
    /// MEMORY.LIMIT.
    MemoryLimit = 470,
    /// ATTEMPT.REFUSED.
    AttemptRefused = 479,
    /// SETBIT.
    Setbit = 512,
    /// GETBIT.
    Getbit = 513,
    /// BITCOUNT.
    Bitcount = 514,
    /// BITPOS.
    Bitpos = 515,
    /// BITOP.
    Bitop = 516,
    /// BITFIELD.
    Bitfield = 517,
    /// BITFIELD_RO.
    BitfieldRo = 518,
    /// PFADD.
    Pfadd = 528,
    /// PFCOUNT.
    Pfcount = 529,
    /// PFMERGE.
    Pfmerge = 530,
    /// GEOADD.
    Geoadd = 544,
    /// GEODIST.
    Geodist = 545,
    /// GEOHASH.
    Geohash = 546,
    /// GEOPOS.
    Geopos = 547,
    /// GEOSEARCH.
    Geosearch = 548,
    /// GEOSEARCHSTORE.
    Geosearchstore = 549,
    /// GEORADIUS.
    Georadius = 550,
    /// GEORADIUS_RO.
    GeoradiusRo = 551,
    /// GEORADIUSBYMEMBER.
    Georadiusbymember = 552,
    /// GEORADIUSBYMEMBER_RO.
    GeoradiusbymemberRo = 553,
    /// SENTINEL.
    Sentinel = 600,
    /// CLUSTER.
    Cluster = 601,
    /// SLOT.COUNT.
    SlotCount = 602,
    /// SLOT.KEYS.
    SlotKeys = 603,
    /// KV.LIST.
    KvList = 604,
    /// KV.DESCRIBE.
    KvDescribe = 605,
    /// RESTORE-PIECE.
    RestorePiece = 610,
    /// KV.LOAD.
    KvLoad = 611,
    /// IMPORT.
    Import = 615,
    /// IMPORT.STATUS.
    ImportStatus = 616,
    /// IMPORT.STEP.
    ImportStep = 617,
    /// IMPORT.END.
    ImportEnd = 618,
    /// BACKUP.RECORD.
    BackupRecord = 620,
    /// FCALL.
    Fcall = 625,
    /// FCALL_RO.
    FcallRo = 626,
    /// FUNCTION.
    Function = 627,
    /// FUNCTION.LOAD.
    FunctionLoad = 628,
    /// FUNCTION.RESTORE.
    FunctionRestore = 629,
    /// FUNCTION.PUT.
    FunctionPut = 630,
    /// FUNCTION.DELETE.
    FunctionDelete = 631,
    /// FUNCTION.FLUSH.
    FunctionFlush = 632,
    /// FUNCTION.LIST.
    FunctionList = 633,
    /// FUNCTION.DUMP.
    FunctionDump = 634,
    /// FUNCTION.STATS.
    FunctionStats = 635,
    /// EVICTION.SET.
    EvictionSet = 651,
    /// EVICT.
    Evict = 652,
    /// KV.USED.
    KvUsed = 653,
    /// CACHE.ADD.
    CacheAdd = 685,
    /// CACHE.REMOVE.
    CacheRemove = 686,
    /// CACHE.LIST.
    CacheList = 687,
    /// VKV.RANGE.
    VkvRange = 660,
    /// VKV.PUT.
    VkvPut = 661,
    /// VKV.DEL.
    VkvDel = 662,
    /// VKV.TXN.
    VkvTxn = 663,
    /// VKV.TXN_RO.
    VkvTxnRo = 664,
    /// VKV.TXN_DEL.
    VkvTxnDel = 665,
    /// VKV.COMPACT.
    VkvCompact = 666,
    /// VKV.LEASE.
    VkvLease = 667,
    /// VKV.LEASE_RO.
    VkvLeaseRo = 668,
    /// VKV.LEASE_KEEP.
    VkvLeaseKeep = 669,
    /// VKV.CHANGES.
    VkvChanges = 670,
    /// VKV.IMPORT.
    VkvImport = 671,
    /// VKV.TICK.
    VkvTick = 672,
    /// VKV.HISTORY.
    VkvHistory = 673,
    /// VKV.IMPORT_END.
    VkvImportEnd = 674,
    /// VKV.FORGET.
    VkvForget = 675,
    /// ACL.ROLES.
    AclRoles = 680,
    /// ALARM.SET.
    AlarmSet = 681,
    /// SHARED.LIST.
    SharedList = 695,
    /// SHARED.DIFF.
    SharedDiff = 696,
    /// SHARED.COPY.
    SharedCopy = 697,
    /// STAGE.APPEND.
    StageAppend = 698,
    /// STAGE.RUN.
    StageRun = 699,
    /// CLOCK.OFFSET.
    ClockOffset = 700,
    /// STAGE.EXEC.
    StageExec = 701,
    /// MODULE.
    Module = 690,
    /// JSON.SET.
    JsonSet = 560,
    /// JSON.MSET.
    JsonMset = 561,
    /// JSON.MERGE.
    JsonMerge = 562,
    /// JSON.GET.
    JsonGet = 563,
    /// JSON.MGET.
    JsonMget = 564,
    /// JSON.DEL.
    JsonDel = 565,
    /// JSON.FORGET.
    JsonForget = 566,
    /// JSON.CLEAR.
    JsonClear = 567,
    /// JSON.TOGGLE.
    JsonToggle = 568,
    /// JSON.TYPE.
    JsonType = 569,
    /// JSON.NUMINCRBY.
    JsonNumincrby = 570,
    /// JSON.NUMMULTBY.
    JsonNummultby = 571,
    /// JSON.NUMPOWBY.
    JsonNumpowby = 572,
    /// JSON.STRAPPEND.
    JsonStrappend = 573,
    /// JSON.STRLEN.
    JsonStrlen = 574,
    /// JSON.ARRAPPEND.
    JsonArrappend = 575,
    /// JSON.ARRINSERT.
    JsonArrinsert = 576,
    /// JSON.ARRINDEX.
    JsonArrindex = 577,
    /// JSON.ARRLEN.
    JsonArrlen = 578,
    /// JSON.ARRPOP.
    JsonArrpop = 579,
    /// JSON.ARRTRIM.
    JsonArrtrim = 580,
    /// JSON.OBJKEYS.
    JsonObjkeys = 581,
    /// JSON.OBJLEN.
    JsonObjlen = 582,
    /// JSON.RESP.
    JsonResp = 583,
    /// JSON.DEBUG.
    JsonDebug = 584,
    /// RESTORE-PIECE with a JSON document.
    JsonRestore = 585,
    /// FT.CREATE.
    FtCreate = 590,
    /// FT.DROPINDEX.
    FtDropindex = 591,
    /// FT.INFO.
    FtInfo = 592,
    /// `FT._LIST`.
    FtList = 593,
    /// FT.SEARCH.
    FtSearch = 594,
}

/// An exclusive upper bound for command IDs. Each family has a range: hashes from 256, sorted sets
/// from 288, sets from 336, lists from 368, streams from 400, scripts from 460, pub/sub from 480,
/// bitmaps, HyperLogLog and geospatial commands from 512, JSON from 560, search from 590. Commands
/// of any family that were added later start at 600.
pub(super) const COUNT: usize = 704;

-- Keys and arguments are lists of strings.
return {KEYS[1], ARGV[1], #KEYS, #ARGV}
--> ["key", "arg", 1, 1]

-- Numbers lose their fraction: return strings to keep it.
return {3.99, -3.99, 1e15, "3.99"}
--> [3, -3, 1000000000000000, "3.99"]

-- What no integer can hold is the smallest one.
return 1e300
--> -9223372036854775808

-- A list ends at its first nil.
return {1, 2, nil, 4}
--> [1, 2]

-- false is nil, and true is 1.
return {true, false, {}, {{}}}
--> [1, nil, [], [[]]]

-- Nothing, functions and coroutines are nil.
return
--> nil

return {function() end, coroutine.create(function() end)}
--> [nil, nil]

-- Only the first of several values is returned.
return 1, 2
--> 1

-- Tables with the fields `ok` and `err` are a status and an error.
return {ok = "FINE"}
--> ok FINE

return {err = "MINE it went wrong"}
--> err MINE it went wrong

return redis.status_reply("FINE")
--> ok FINE

return redis.error_reply("MINE it went wrong")
--> err MINE it went wrong

-- An error without a space in it gets the word ERR.
return redis.error_reply("wrong")
--> err ERR wrong

return redis.error_reply("-MINE the dash is not doubled")
--> err MINE the dash is not doubled

-- Statuses and errors are lines.
return {{ok = "a\nb"}, {err = "c\r\nd"}}
--> [ok a b, err c  d]

-- What commands answer: a status is a table, nil is false.
local ok, pong = redis.call("SET", "new", "x"), redis.call("PING")
return {ok.ok, pong.ok, redis.call("GET", "none") == false, redis.call("GET", "text")}
--> ["OK", "PONG", 1, "hello"]

return {redis.call("LLEN", "list"), redis.call("LRANGE", "list", 0, -1), redis.call("MGET", "text", "none")}
--> [2, ["a", "b"], ["hello", nil]]

-- Scripts speak RESP2 whatever their client speaks: maps and sets are lists, and scores are strings.
return {redis.call("HGETALL", "hash"), redis.call("SMEMBERS", "set"), redis.call("ZSCORE", "zset", "member")}
--> [["field", "value"], ["member"], "1.5"]

-- In RESP3 they have tables of their own.
redis.setresp(3)
local hash, set = redis.call("HGETALL", "hash"), redis.call("SMEMBERS", "set")
return {hash.map.field, set.set.member, redis.call("ZSCORE", "zset", "member").double * 2, redis.call("GET", "none") == nil}
--> ["value", true, 3, true]

-- Such tables may be returned, too.
redis.setresp(3)
return {redis.call("HGETALL", "hash"), redis.call("SMEMBERS", "set"), redis.call("ZSCORE", "zset", "member"), {map = {a = 1}}}
--> [map ["field" = "value"], set ["member"], double 1.5, map ["a" = 1]]

return {{double = 2.5}, {verbatim_string = {format = "txt", string = "plain"}}}
--> [double 2.5, txt "plain"]

-- Whole numbers are whole arguments, however Lua prints them.
return {redis.call("ECHO", 2 ^ 53), redis.call("ECHO", 100000000000000000), redis.call("ECHO", -0.0), tostring(2 ^ 53)}
--! redis-server 7.0 says -0.
--> ["9007199254740992", "100000000000000000", "0", "9.007199254741e+15"]

-- Others have the fewest digits that read back the same.
return {redis.call("ECHO", 0.1), redis.call("ECHO", 1 / 3)}
--! redis-server 7.0 prints 17 digits.
--> ["0.1", "0.3333333333333333"]

-- A table that holds itself has no end.
local t = {}
t[1] = t
return t
--! redis-server says the same in a list of lists.
--> err ERR reached lua stack limit

return {big_number = "123456789012345678901234567890"}
--> big 123456789012345678901234567890

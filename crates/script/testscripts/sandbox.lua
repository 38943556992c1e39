-- Scripts have no globals of their own: use `local`.
counter = 1
--> err ERR user_script:2: Attempt to modify a readonly table script: SHA, on @user_script:2.

return counter
--> err ERR user_script:1: Script attempted to access nonexistent global variable 'counter' script: SHA, on @user_script:1.

-- Whether there is one can be asked.
return {rawget(_G, "counter") == nil, rawget(_G, "KEYS") == KEYS, _G.ARGV == ARGV}
--> [1, 1, 1]

-- Nor can they change what is there.
redis.call = print
--> err ERR user_script:2: Script attempted to access nonexistent global variable 'print' script: SHA, on @user_script:2.

string.trim = function() end
--> err ERR user_script:1: Attempt to modify a readonly table script: SHA, on @user_script:1.

rawset(string, "trim", 1)
--> err ERR Attempt to modify a readonly table script: SHA, on @user_script:1.

setmetatable(_G, {})
--> err ERR Attempt to modify a readonly table script: SHA, on @user_script:1.

KEYS = {}
--> err ERR user_script:1: Attempt to modify a readonly table script: SHA, on @user_script:1.

-- Their own tables are their own.
KEYS[2] = "another"
local class = setmetatable({}, {__index = function(_, name) return name .. "!" end})
return {#KEYS, class.field, rawget(class, "field") == nil}
--> [2, "field!", 1]

-- Nothing reaches the outside.
local missing = {}
for _, name in ipairs({"io", "require", "package", "dofile", "loadfile", "print", "debug", "newproxy", "module", "getfenv", "setfenv"}) do
  if rawget(_G, name) == nil then missing[#missing + 1] = name end
end
return #missing
--> 11

-- Text can be compiled, compiled chunks can't be loaded.
local chunk = string.dump(function() return 1 end)
return {loadstring("return 1 + 1")(), loadstring(chunk) == nil, load(function() return nil end)() == nil}
--> [2, 1, 1]

local pieces = {"return ", "40 ", "+ 2"}
local read = function() return table.remove(pieces, 1) end
return load(read)()
--> 42

-- Equal scripts draw equal numbers.
math.randomseed(7)
return {tostring(math.random()), math.random(100), math.random(5, 6)}
--> ["0.26644419658298", 69, 5]

return math.random(0)
--> err ERR user_script:1: bad argument #1 to 'random' (interval is empty) script: SHA, on @user_script:1.

return {redis.sha1hex("abc"), redis.replicate_commands(), redis.breakpoint(), redis.REPL_ALL, redis.LOG_WARNING}
--> ["a9993e364706816aba3e25717850c26c9cd0d89d", 1, nil, 3, 3]

return {redis.acl_check_cmd("GET", "key"), type(redis.REDIS_VERSION), redis.REDIS_VERSION_NUM >= 0x00070000}
--> [1, "string", 1]

-- The libraries can be listed.
local names = {}
for name in pairs(redis) do names[#names + 1] = name end
table.sort(names)
return table.concat(names, " ")
--> "LOG_DEBUG LOG_NOTICE LOG_VERBOSE LOG_WARNING REDIS_VERSION REDIS_VERSION_NUM REPL_ALL REPL_AOF REPL_NONE REPL_REPLICA REPL_SLAVE acl_check_cmd breakpoint call debug error_reply log pcall replicate_commands set_repl setresp sha1hex status_reply"

local list = {"b", "a"}
table.insert(list, "c")
table.insert(list, 1, "d")
return {unpack(list), table.concat(list, ","), table.remove(list), #list, table.getn(list)}
--> ["d", "d,b,a,c", "c", 3, 3]

-- Coroutines work as in Lua.
local numbers = coroutine.wrap(function() for i = 1, 3 do coroutine.yield(i) end end)
return {numbers(), numbers(), numbers()}
--> [1, 2, 3]

-- Lua's own functions ask no metatable.
local list = setmetatable({}, {__newindex = function() error("asked") end})
table.insert(list, "a")
table.insert(list, 1, "b")
return list
--> ["b", "a"]

-- The metatable of the globals can be seen, but not changed.
return {type(getmetatable(_G).__index), getmetatable(string) == nil}
--> ["function", 1]

getmetatable(_G).__index = {}
--> err ERR user_script:1: Attempt to modify a readonly table script: SHA, on @user_script:1.

-- An error in a handler goes to the handler.
local calls = 0
local function handler(problem) calls = calls + 1 if calls < 3 then error(calls) end return "handled" end
return {select(2, xpcall(error, handler)), calls, select(2, xpcall(error, error)), xpcall(function() return 1, 2 end, error)}
--> ["handled", 3, "error in error handling", 1, 1, 2]

-- Defines the globals that a script sees, and prevents a script from leaving state for the next
-- one. Runs once per VM. `native` holds the functions implemented in Rust. Scripts never get the
-- tables below, only read-only proxies.
local native, clock = ...
local error, next, rawget, rawset, select, type = error, next, rawget, rawset, select, type
local getmetatable, setmetatable, load, tonumber, tostring = getmetatable, setmetatable, load, tonumber, tostring
local pcall, xpcall, unpack, collectgarbage = pcall, xpcall, unpack, collectgarbage
local create, resume, wrap = coroutine.create, coroutine.resume, coroutine.wrap
local concat, insert, remove, sort, modf = table.concat, table.insert, table.remove, table.sort, math.modf
local byte, find, match, sub = string.byte, string.find, string.match, string.sub
local trade, plain, raised, charge, collect = native.trade, native.plain, native.raised, native.charge, native.collect
local advance, batch, substitute = native.next_match, native.gmatch, native.gsub

-- Lua's hook does not run inside C functions. A loop over more than FEW values is therefore written
-- in Lua, or charged before it runs. meter.rs defines the unit of work.
local FEW = 64
local BYTE_STEPS, VALUE_STEPS, COROUTINE_STEPS = 16, 10, 1000

-- Read-only (locked) tables. `__newindex` guards only against new fields, so a locked table is an
-- empty proxy for another table's fields.
local contents = {}

local function refuse()
  error("Attempt to modify a readonly table", 2)
end

local function lock(fields)
  local locked = setmetatable({}, { __index = fields, __newindex = refuse })
  contents[locked] = fields
  return locked
end

local function wrong(value, what, position, name)
  error("bad argument #" .. position .. " to '" .. name .. "' (" .. what .. " expected, got " .. type(value) .. ")", 4)
end

-- Callers check the type themselves, because another call would double the cost of `pairs` or `table.insert`.
local function reject(value, what, position, name)
  wrong(value, what, position, name)
end

-- Lua's functions accept a string where they expect a number, and vice versa.
local function integer(value, position, name)
  return (modf(tonumber(value) or wrong(value, "number", position, name)))
end

local function text_of(value, position, name)
  if type(value) == "number" then return tostring(value) end
  if type(value) ~= "string" then wrong(value, "string", position, name) end
  return value
end

-- Base functions that must know about locked tables, or about errors that no script may catch.
local globals = {
  _VERSION = _VERSION, assert = assert, error = error, gcinfo = gcinfo, ipairs = ipairs, rawequal = rawequal,
  select = select, tonumber = tonumber, tostring = tostring, type = type,
}

function globals.next(t, key)
  if type(t) ~= "table" then reject(t, "table", 1, "next") end
  return next(contents[t] or t, key)
end

function globals.pairs(t)
  if type(t) ~= "table" then reject(t, "table", 1, "pairs") end
  if contents[t] then return globals.next, t, nil end
  return next, t, nil
end

function globals.rawget(t, key)
  if type(t) ~= "table" then reject(t, "table", 1, "rawget") end
  return rawget(contents[t] or t, key)
end

function globals.rawset(t, key, value)
  if type(t) ~= "table" then reject(t, "table", 1, "rawset") end
  if contents[t] then error("Attempt to modify a readonly table", 0) end
  return rawset(t, key, value)
end

function globals.setmetatable(t, metatable)
  if type(t) ~= "table" then reject(t, "table", 1, "setmetatable") end
  if contents[t] then error("Attempt to modify a readonly table", 0) end
  return setmetatable(t, metatable)
end

local function unknown(_, name)
  error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
end

local of_strings, of_globals = lock({ __index = lock(string) }), lock({ __index = unknown })
function globals.getmetatable(value)
  if type(value) == "string" then return of_strings end
  if contents[value] then return contents[value] == globals and of_globals or nil end
  return getmetatable(value)
end

-- Ignore options that configure the collector, because they would outlive the script.
function globals.collectgarbage(what)
  if what == "count" then return collectgarbage(what) end
  if what == nil or what == "collect" then collect() end
  return 0
end

function globals.unpack(t, ...)
  if type(t) ~= "table" then reject(t, "table", 1, "unpack") end
  local first, last = ...
  local count = (last == nil and #t or integer(last, 3, "unpack")) - (first == nil and 0 or integer(first, 2, "unpack") - 1)
  if not (count > 0) then return end
  if count > FEW then
    -- Lua's own check overflows for a huge range.
    if count + select("#", ...) >= 8000 then error("too many results to unpack", 2) end
    charge(count * VALUE_STEPS)
  end
  return unpack(t, ...)
end

-- The compiler receives the text in pieces, so that it can be halted. Lua does not verify binary
-- chunks, so they are rejected.
local function compile(text, name)
  if byte(text) == 27 then return nil, "attempt to load a binary chunk" end
  local from = 1
  local function read()
    local piece = sub(text, from, from + 1023)
    from = from + 1024
    charge(#piece * BYTE_STEPS)
    return piece
  end
  local fine, chunk, problem = pcall(load, read, name)
  if fine and chunk then return chunk end
  return nil, plain(problem or chunk)
end

function globals.loadstring(text, name)
  text = text_of(text, 1, "loadstring")
  return compile(text, name == nil and text or text_of(name, 2, "loadstring"))
end

function globals.load(read, name)
  if type(read) ~= "function" then reject(read, "function", 1, "load") end
  name = name == nil and "=(load)" or text_of(name, 2, "load")
  local pieces = {}
  while true do
    local fine, piece = globals.pcall(read)
    if not fine then return nil, piece end
    if piece == nil or piece == "" then break end
    if type(piece) ~= "string" and type(piece) ~= "number" then return nil, "reader function must return a string" end
    pieces[#pieces + 1] = piece
  end
  return compile(concat(pieces), name)
end

-- Lua's `pcall` and `xpcall` add their status to the results without reserving a stack slot. If Lua is compiled with its
-- API checks, as in every debug build, they abort the process when a function returns about twenty values. So they must
-- never call a script's function directly: `protect` passes more than RESULTS_MAX results in a table.
local RESULTS_MAX, UNPACKED_MAX = 16, 7990

local function gather(...)
  local count = select("#", ...)
  if count <= RESULTS_MAX then return false, ... end
  return { count = count, ... }
end

-- Calls the first argument. The function has no name here, so errors call it '?', as if `pcall` had called it.
local function call_gathering(...)
  return gather((...)(select(2, ...)))
end

-- The position that Lua adds to an error that it attributes to `call_gathering`. `pcall` itself has no position.
local _, GATHERING = pcall(call_gathering, error, "")

local function spread(values, first)
  if values.count - first < UNPACKED_MAX then return unpack(values, first, values.count) end
  return values[first], spread(values, first + 1)
end

local function scatter(fine, result, ...)
  if fine then
    if result then return true, spread(result, 1) end
    return true, ...
  end
  if type(result) == "string" and sub(result, 1, #GATHERING) == GATHERING then
    return false, sub(result, #GATHERING + 1)
  end
  return false, result
end

-- Lua's `pcall`, for any number of results.
local function protect(...)
  if select("#", ...) == 0 then return pcall() end
  return scatter(pcall(call_gathering, ...))
end

-- Code that catches an error converts it with `plain` or `raised`. They raise it again if the host has ended the script.
local function caught(fine, ...)
  if fine then return true, ... end
  return false, plain((...))
end

function globals.pcall(...)
  return caught(protect(...))
end

-- The handler runs after the stack is unwound, because Lua would run it without the hook after an error of the hook.
-- An error in the handler goes to the handler again, as in Lua.
local function handled(handler, fine, ...)
  if fine then return true, ... end
  local result = ...
  for _ = 1, 200 do
    fine, result = protect(handler, raised(result))
    if fine then return false, result end
  end
  raised()
  return false, "error in error handling"
end

function globals.xpcall(f, handler)
  return handled(handler, protect(f))
end

local function resumed(fine, ...)
  if fine then return true, ... end
  return false, raised((...))
end

function coroutine.resume(...)
  return resumed(resume(...))
end

-- Each coroutine counts instructions for the hook from zero, so short ones would never be charged.
for name, make in next, { create = create, wrap = wrap } do
  coroutine[name] = function(f)
    charge(COROUTINE_STEPS)
    local fine, made = pcall(make, f)
    if fine then return made end
    if plain(made) == "not enough memory" then error(made, 0) end
    error("bad argument #1 to '" .. name .. "' (Lua function expected)", 2)
  end
end

-- A few keys can make `#t` a billion, so even a small table may need the loops below.
function table.insert(t, ...)
  if type(t) ~= "table" then reject(t, "table", 1, "insert") end
  if contents[t] then error("Attempt to modify a readonly table", 2) end
  local count = select("#", ...)
  if count == 1 then return insert(t, (...)) end
  if count ~= 2 then error("wrong number of arguments to 'insert'", 2) end
  local position, value = ...
  position = integer(position, 2, "insert")
  if position >= 1 and position <= #t and #t - position <= FEW then return insert(t, position, value) end
  -- Lua shifts every element from the end down to the position, which takes minutes for a position
  -- far below 1.
  if position >= -1000 then
    for at = #t, position, -1 do rawset(t, at + 1, rawget(t, at)) end
  end
  if position == position then rawset(t, position, value) end
end

function table.remove(t, position)
  if type(t) ~= "table" then reject(t, "table", 1, "remove") end
  local last = #t
  position = position == nil and last or integer(position, 2, "remove")
  if not (position >= 1 and position <= last) then return end
  if last - position <= FEW then return remove(t, position) end
  local value = rawget(t, position)
  if getmetatable(t) == nil then
    for at = position, last - 1 do t[at] = t[at + 1] end
  else
    for at = position, last - 1 do rawset(t, at, rawget(t, at + 1)) end
  end
  rawset(t, last, nil)
  return value
end

local function ascending(left, right)
  return left < right
end

-- The hook runs in the comparator, if that is written in Lua.
function table.sort(t, less)
  if type(t) ~= "table" then reject(t, "table", 1, "sort") end
  if less ~= nil and type(less) ~= "function" then reject(less, "function", 2, "sort") end
  local fine, problem = pcall(sort, t, less and function(left, right) return (less(left, right)) end or ascending)
  if fine then return end
  problem = raised(problem)
  if problem == "invalid order function for sorting" then error(problem, 2) end
  error(type(problem) == "string" and match(problem, "^sandbox:%d+: (.*)") or problem, 0)
end

function table.maxn(t)
  if type(t) ~= "table" then reject(t, "table", 1, "maxn") end
  local most = 0
  for key in next, t do
    if type(key) == "number" and key > most then most = key end
  end
  return most
end

function table.foreach(t, f)
  if type(t) ~= "table" then reject(t, "table", 1, "foreach") end
  if type(f) ~= "function" then reject(f, "function", 2, "foreach") end
  for key, value in next, t do
    local result = f(key, value)
    if result ~= nil then return result end
  end
end

function table.foreachi(t, f)
  if type(t) ~= "table" then reject(t, "table", 1, "foreachi") end
  if type(f) ~= "function" then reject(f, "function", 2, "foreachi") end
  for position = 1, #t do
    local result = f(position, rawget(t, position))
    if result ~= nil then return result end
  end
end

-- Patterns are matched in Rust, where matching can be halted. Replacement functions are called from
-- Lua, so that their errors propagate unchanged.
function string.gmatch(text, pattern)
  text, pattern = text_of(text, 1, "gmatch"), text_of(pattern, 2, "gmatch")
  -- `values` holds `count` captures, `width` for each match. Those up to `at` have been returned.
  local from, values, count, width, at = 1, nil, 0, 0, 0
  return function()
    if at == count then
      if not from then return nil end
      values, count, width, from = batch(text, pattern, from)
      at = 0
      if not values then return nil end
    end
    at = at + width
    if width == 1 then return values[at] end
    return unpack(values, at - width + 1, at)
  end
end

local function replacement(text, by, first, last, ...)
  if not first then return nil end
  local value
  if type(by) == "table" then value = by[(...)] else value = by(...) end
  if not value then
    value = sub(text, first, last)
  elseif type(value) ~= "string" and type(value) ~= "number" then
    error("invalid replacement value (a " .. type(value) .. ")", 3)
  end
  return value, first, last
end

function string.gsub(text, pattern, by, limit)
  if type(by) ~= "function" and type(by) ~= "table" then return substitute(text, pattern, by, limit) end
  text, pattern = text_of(text, 1, "gsub"), text_of(pattern, 2, "gsub")
  limit = limit == nil and #text + 1 or integer(limit, 4, "gsub")
  local anchored = sub(pattern, 1, 1) == "^"
  if anchored then pattern = sub(pattern, 2) end
  local pieces, count, from = {}, 0, 1
  while count < limit do
    local value, first, last = replacement(text, by, advance(text, pattern, from, anchored))
    if not first then break end
    count = count + 1
    pieces[#pieces + 1] = sub(text, from, first - 1)
    pieces[#pieces + 1] = value
    from = last + 1
    if last < first then
      pieces[#pieces + 1] = sub(text, from, from)
      from = from + 1
      if last == #text then break end
    end
    if anchored then break end
  end
  pieces[#pieces + 1] = sub(text, from)
  return concat(pieces), count
end

string.gfind = string.gmatch

-- The functions of redis.* that do not need the host.
local redis = {
  REDIS_VERSION = "7.4.0", REDIS_VERSION_NUM = 0x00070400,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  sha1hex = native.sha1hex, setresp = native.setresp, acl_check_cmd = native.acl_check_cmd,
}

-- `trade` is the only function that calls the host, and works only while a script runs.
-- `redis.call` is `trade` itself, so that the line of the call is known even after a tail call such
-- as `return redis.call(..)`.
local QUIETLY, LOG = native.QUIETLY, native.LOG

function redis.pcall(...)
  return trade(QUIETLY, ...)
end

local function fail(text)
  error({ err = "ERR " .. text }, 0)
end

function redis.log(...)
  if select("#", ...) < 2 then fail("redis.log() requires two arguments or more.") end
  local level = tonumber((...))
  if not level then fail("First argument must be a number (log level).") end
  if level <= -1 or level >= 4 then fail("Invalid debug level.") end
  local given, words = { ... }, {}
  for position = 2, select("#", ...) do
    local word = given[position]
    if type(word) == "string" or type(word) == "number" then words[#words + 1] = word end
  end
  trade(LOG, level, concat(words, " "))
end

local function wants_one_string(...)
  return select("#", ...) ~= 1 or type(...) ~= "string"
end

function redis.error_reply(...)
  if wants_one_string(...) then return { err = "ERR wrong number or type of arguments" } end
  local line = substitute(..., "^%-", "")
  local space = find(line, " ", 1, true)
  local word, text = "ERR", line
  if space then word, text = sub(line, 1, space - 1), sub(line, space + 1) end
  return { err = word .. " " .. substitute(substitute(text, "^[\r\n]+", ""), "[\r\n]+$", "") }
end

function redis.status_reply(...)
  if wants_one_string(...) then return { err = "ERR wrong number or type of arguments" } end
  return { ok = (...) }
end

-- A script's writes are always replicated one by one, so there is nothing to choose.
function redis.replicate_commands()
  return true
end

function redis.set_repl(...)
  if select("#", ...) ~= 1 then fail("redis.set_repl() requires one argument.") end
  local flags = tonumber((...)) or 0
  if flags <= -1 or flags >= 4 then
    fail("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
  end
end

function redis.breakpoint()
  return false
end

function redis.debug() end

for name, library in next, {
  coroutine = coroutine, math = math, os = { clock = clock }, redis = redis, string = string, table = table,
} do
  globals[name] = lock(library)
end
for name, library in next, native.libraries do
  globals[name] = lock(library)
end

-- `server` is Valkey's name for `redis`.
globals.server = globals.redis

setmetatable(globals, { __index = unknown })
local seen = lock(globals)
globals._G = seen

-- `xpcall(first_result, report)` calls `entry`, and drops all results but the first (see RESULTS_MAX).
local report, entry = native.report, nil

local function first_result()
  return (entry())
end

local function run(script, keys, args, call)
  globals.KEYS, globals.ARGV, redis.call, trade, entry = keys, args, call, call, script
  local fine, result = xpcall(first_result, report)
  globals.KEYS, globals.ARGV, entry = nil, nil, nil
  return fine, result
end

-- A library's top-level code sees different globals, as in Redis. It has no clock, random numbers
-- or data, so it creates the same functions whenever it runs. `view.callbacks` holds the functions
-- that it has registered so far.
local view, check, is_load = getmetatable(seen), native.register, false

local function register(...)
  local callbacks, name, callback = view.callbacks, ...
  if not callbacks then fail("redis.register_function can only be called on FUNCTION LOAD command") end
  if type(name) == "table" then name, callback = name.function_name, name.callback end
  -- FUNCTION LOAD has checked the arguments, so later runs need the slow check only for unusual
  -- arguments.
  if is_load or type(name) ~= "string" or not callback then name, callback = check(...) end
  callbacks[name] = callback
end

local of_library = setmetatable({ register_function = register }, { __index = unknown })
for name, value in next, redis do
  if sub(name, 1, 4) == "LOG_" or sub(name, 1, 6) == "REDIS_" then of_library[name] = value end
end

-- The top level may run again for each call, and would fill the log.
function of_library.log(...)
  if is_load or not view.callbacks then return redis.log(...) end
end

local loading = setmetatable({ redis = lock(of_library) }, { __index = unknown })
loading.server = loading.redis

local function load_library(chunk, call, is_first)
  local callbacks = {}
  view.__index, view.callbacks, is_load, trade = loading, callbacks, is_first, call
  local fine, problem = protect(chunk)
  view.__index, view.callbacks = globals, nil
  if fine then return true, callbacks end
  return false, problem
end

local function call_function(callback, keys, args, call)
  redis.call, trade = call, call
  return xpcall(function() return (callback(keys, args)) end, report)
end

return run, compile, load_library, call_function, globals, view, seen

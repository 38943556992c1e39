-- What a script sees, and how it is kept from leaving anything for the next one. Runs once per VM; `native` has what is
-- written in Rust. Scripts get no hold of the tables below: they see them through locked ones.
local native, clock = ...
local error, next, rawget, rawset, select, type = error, next, rawget, rawset, select, type
local getmetatable, setmetatable, loadstring, tostring = getmetatable, setmetatable, loadstring, tostring
local pcall, xpcall, resume, insert, concat = pcall, xpcall, coroutine.resume, table.insert, table.concat
local byte, find, gsub, collectgarbage = string.byte, string.find, string.gsub, collectgarbage
local trade, plain, raised = native.trade, native.plain, native.raised

-- Locked tables. A metatable guards only against new fields, so a locked table is empty, and shows another one's fields.
local contents = {}

local function refuse()
  error("Attempt to modify a readonly table", 2)
end

local function lock(fields)
  local locked = setmetatable({}, { __index = fields, __newindex = refuse })
  contents[locked] = fields
  return locked
end

local function expect(value, what, position, name)
  if type(value) ~= what then
    local given = value == nil and "nil" or type(value)
    error("bad argument #" .. position .. " to '" .. name .. "' (" .. what .. " expected, got " .. given .. ")", 3)
  end
end

-- Base functions that must know about locked tables, or about errors that no script may catch.
local globals = {
  _VERSION = _VERSION, assert = assert, error = error, gcinfo = gcinfo, ipairs = ipairs, rawequal = rawequal,
  select = select, tonumber = tonumber, tostring = tostring, type = type, unpack = unpack,
}

function globals.next(t, key)
  expect(t, "table", 1, "next")
  return next(contents[t] or t, key)
end

function globals.pairs(t)
  expect(t, "table", 1, "pairs")
  if contents[t] then return globals.next, t, nil end
  return next, t, nil
end

function globals.rawget(t, key)
  expect(t, "table", 1, "rawget")
  return rawget(contents[t] or t, key)
end

function globals.rawset(t, key, value)
  expect(t, "table", 1, "rawset")
  if contents[t] then error("Attempt to modify a readonly table", 0) end
  return rawset(t, key, value)
end

function globals.setmetatable(t, metatable)
  expect(t, "table", 1, "setmetatable")
  if contents[t] then error("Attempt to modify a readonly table", 0) end
  return setmetatable(t, metatable)
end

local of_strings = lock({ __index = lock(string) })
function globals.getmetatable(value)
  if type(value) == "string" then return of_strings end
  if contents[value] then return nil end
  return getmetatable(value)
end

-- Settings of the collector would outlive the script.
function globals.collectgarbage(what, ...)
  if what == nil or what == "collect" or what == "count" then return collectgarbage(what, ...) end
  return 0
end

-- Lua trusts compiled chunks, so none is taken.
function globals.loadstring(text, name)
  if type(text) == "string" and byte(text) == 27 then return nil, "attempt to load a binary chunk" end
  return loadstring(text, name or text)
end

function globals.load(read, name)
  expect(read, "function", 1, "load")
  local pieces = {}
  while true do
    local fine, piece = globals.pcall(read)
    if not fine then return nil, piece end
    if piece == nil or piece == "" then break end
    if type(piece) ~= "string" then return nil, "reader function must return a string" end
    pieces[#pieces + 1] = piece
  end
  return globals.loadstring(concat(pieces), name or "=(load)")
end

-- Code that catches an error converts it with `plain` or `raised`. They raise it again if the host has ended the script.
local function caught(fine, ...)
  if fine then return true, ... end
  return false, plain((...))
end

function globals.pcall(...)
  return caught(pcall(...))
end

local function handled(fine, ...)
  if not fine then raised() end
  return fine, ...
end

function globals.xpcall(f, handler)
  return handled(xpcall(f, function(problem) return handler(raised(problem)) end))
end

local function resumed(fine, ...)
  if fine then return true, ... end
  return false, raised((...))
end

function coroutine.resume(...)
  return resumed(resume(...))
end

-- Lua moves every place from the end down to the position. Far below 1 that takes minutes, and no hook ends it.
function table.insert(t, ...)
  expect(t, "table", 1, "insert")
  if contents[t] then error("Attempt to modify a readonly table", 2) end
  local count = select("#", ...)
  if count == 1 then
    insert(t, (...))
  elseif count == 2 then
    local position, value = ...
    expect(position, "number", 2, "insert")
    if position < -1000 then
      rawset(t, position, value)
    else
      insert(t, position, value)
    end
  else
    error("wrong number of arguments to 'insert'", 2)
  end
end

-- Patterns are matched in Rust, where they can be stopped. Functions are called from here, so that their errors stay
-- what they are.
local advance, substitute, sub = native.gmatch, native.gsub, string.sub

function string.gmatch(text, pattern)
  local from = 1
  local function found(first, last, ...)
    if not first then return nil end
    from = last + 1
    -- After an empty match, skip one character.
    if last < first then from = from + 1 end
    return ...
  end
  return function() return found(advance(text, pattern, from)) end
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
  expect(pattern, "string", 2, "gsub")
  text = type(text) == "number" and tostring(text) or text
  expect(text, "string", 1, "gsub")
  local anchored = sub(pattern, 1, 1) == "^"
  if anchored then pattern = sub(pattern, 2) end
  local pieces, count, from = {}, 0, 1
  while count < (limit or #text + 1) do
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
  REDIS_VERSION = "7.2.0", REDIS_VERSION_NUM = 0x00070200,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  sha1hex = native.sha1hex, setresp = native.setresp, acl_check_cmd = native.acl_check_cmd,
}

-- `trade` is the one way to the host, and works only while a script runs; `redis.call` is `trade` itself, so that the
-- line of the call is known after `return redis.call(..)`, too.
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
  local words = {}
  for position = 2, select("#", ...) do
    local word = select(position, ...)
    if type(word) == "string" or type(word) == "number" then words[#words + 1] = word end
  end
  trade(LOG, level, concat(words, " "))
end

local function wants_one_string(...)
  return select("#", ...) ~= 1 or type(...) ~= "string"
end

function redis.error_reply(...)
  if wants_one_string(...) then return { err = "ERR wrong number or type of arguments" } end
  local line = gsub(..., "^%-", "")
  local space = find(line, " ", 1, true)
  local word, text = "ERR", line
  if space then word, text = string.sub(line, 1, space - 1), string.sub(line, space + 1) end
  return { err = word .. " " .. gsub(gsub(text, "^[\r\n]+", ""), "[\r\n]+$", "") }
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

setmetatable(globals, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})
local seen = lock(globals)
globals._G = seen

local report = native.report
local function run(script, keys, args, call)
  globals.KEYS, globals.ARGV, redis.call, trade = keys, args, call, call
  local fine, result = xpcall(script, report)
  globals.KEYS, globals.ARGV = nil, nil
  return fine, result
end

return run, seen

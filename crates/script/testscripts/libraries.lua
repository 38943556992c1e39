-- JSON: lists, objects and what nil is in a list.
return cjson.encode({1, "two", {three = 3.5}, {}, true, cjson.null})
--> "[1,\"two\",{\"three\":3.5},{},true,null]"

local user = cjson.decode('{"name": "Ann", "tags": ["a", "b"], "age": 7, "boss": null, "\\u00e4": "\\ud83d\\ude00\\n"}')
return {user.name, user.tags[2], user.age, user.boss == cjson.null, user["ä"]}
--> ["Ann", "b", 7, 1, "\xf0\x9f\x98\x80\n"]

-- Numbers have 14 digits, unless a script wants fewer.
local text = cjson.encode({1 / 3, 1e15, 123456789012345, 1e300, -0.5})
cjson.encode_number_precision(3)
return {text, cjson.encode(1 / 3)}
--> ["[0.33333333333333,1e+15,1.2345678901234e+14,1e+300,-0.5]", "0.333"]

-- A setting ends with the script.
return cjson.encode(1 / 3)
--! redis-server keeps it.
--> "0.33333333333333"

return cjson.encode("a\"b\\c/d\n\t\1\127é")
--> "\"a\\\"b\\\\c\\/d\\n\\t\\u0001\\u007f\xc3\xa9\""

return {cjson.encode({[1] = "a", [3] = "c"}), cjson.encode({[1] = 1, x = 2}) == '{"1":1,"x":2}', cjson.encode({[2.5] = 1})}
--> ["[\"a\",null,\"c\"]", 1, "{\"2.5\":1}"]

-- Lists with large holes are refused, or become objects.
return cjson.encode({[1] = 1, [100] = 2})
--> err ERR user_script:2: Cannot serialise table: excessively sparse array script: SHA, on @user_script:2.

cjson.encode_sparse_array(true)
return cjson.encode({[100] = 2})
--> "{\"100\":2}"

return cjson.encode(function() end)
--> err ERR user_script:1: Cannot serialise function: type not supported script: SHA, on @user_script:1.

return cjson.encode(0 / 0)
--> err ERR user_script:1: Cannot serialise number: must not be NaN or Inf script: SHA, on @user_script:1.

local t = {}
t[1] = t
return cjson.encode(t)
--> err ERR user_script:3: Cannot serialise, excessive nesting (1001) script: SHA, on @user_script:3.

return cjson.decode(string.rep("[", 1001) .. string.rep("]", 1001))
--> err ERR user_script:1: Found too many nested data structures (1001) at character 1001 script: SHA, on @user_script:1.

return cjson.decode('{"a": }')
--> err ERR user_script:1: Expected value but found T_OBJ_END at character 7 script: SHA, on @user_script:1.

return cjson.decode('[1, 2')
--> err ERR user_script:1: Expected comma or array end but found T_END at character 6 script: SHA, on @user_script:1.

return cjson.decode('nope')
--> err ERR user_script:1: Expected value but found invalid token at character 1 script: SHA, on @user_script:1.

return cjson.decode('"a\\x"')
--> err ERR user_script:1: Expected value but found invalid escape code at character 3 script: SHA, on @user_script:1.

return cjson.decode('1 2')
--> err ERR user_script:1: Expected the end but found T_NUMBER at character 3 script: SHA, on @user_script:1.

return {pcall(cjson.decode, '')}
--> [nil, "Expected value but found T_END at character 1"]

return cjson.encode()
--> err ERR user_script:1: bad argument #1 to 'encode' (expected 1 argument) script: SHA, on @user_script:1.

-- MessagePack.
local packed = cmsgpack.pack({1, -1, 200, 70000, 5000000000, -200, 0.5, 0.1, "text", true, {a = 1}})
return {packed, #cmsgpack.unpack(packed), cmsgpack.unpack(packed)[8] == 0.1}
--> ["\x9b\x01\xff\xcc\xc8\xce\x00\x01\x11p\xcf\x00\x00\x00\x01*\x05\xf2\x00\xd1\xff8\xca?\x00\x00\x00\xcb?\xb9\x99\x99\x99\x99\x99\x9a\xa4text\xc3\x81\xa1a\x01", 11, 1]

local two = cmsgpack.pack("a", "b")
return {two, cmsgpack.unpack_one(two), cmsgpack.unpack_limit(two, 1, 2), cmsgpack.unpack(two)}
--> ["\xa1a\xa1b", 2, -1, "a", "b"]

return cmsgpack.unpack("\146\1")
--> err ERR user_script:1: Missing bytes in input. script: SHA, on @user_script:1.

return cmsgpack.unpack("\193")
--> err ERR user_script:1: Bad data format in input. script: SHA, on @user_script:1.

local t = {}
t[1] = t
return #cmsgpack.pack(t)
--> 17

-- Values by a format.
local bytes = struct.pack(">HIc3sbd", 258, 1, "abc", "line", -1, 0.5)
return {bytes, struct.unpack(">HIc3sbd", bytes)}
--> ["\x01\x02\x00\x00\x00\x01abcline\x00\xff?\xe0\x00\x00\x00\x00\x00\x00", 258, 1, "abc", "line", -1, 0, 24]

return {struct.size("!4bi"), struct.size("bi"), struct.pack("<i3", -2), struct.pack("!bi", 1, 2), struct.unpack("Bc0", "\3abcd")}
--> [8, 5, "\xfe\xff\xff", "\x01\x00\x00\x00\x02\x00\x00\x00", "abc", 5]

return struct.unpack("i", "abc")
--> err ERR user_script:1: bad argument #2 to 'unpack' (data string too short) script: SHA, on @user_script:1.

return struct.pack("y", 1)
--> err ERR user_script:1: bad argument #1 to 'pack' (invalid format option 'y') script: SHA, on @user_script:1.

-- 32 bits, with a sign.
return {bit.band(0xff, 0x0f), bit.bor(1, 2, 4), bit.bxor(5, 1), bit.bnot(0), bit.lshift(1, 31), bit.rshift(-1, 28), bit.arshift(-256, 4)}
--> [15, 7, 4, -1, -2147483648, 15, -16]

return {bit.tohex(255), bit.tohex(255, 2), bit.tohex(255, -4), bit.bswap(1), bit.rol(0x80000001, 1), bit.ror(1, 1), bit.tobit(2 ^ 32 + 5)}
--> ["000000ff", "ff", "00FF", 16777216, 3, -2147483648, 5]

return bit.band("x")
--> err ERR user_script:1: bad argument #1 to 'band' (number expected, got string) script: SHA, on @user_script:1.

-- Functions take a text for a number, and a number for a text.
local t = {1, 2}
table.insert(t, "1", 5)
return {table.concat(t, 0, "1", "3"), table.remove(t, "2"), unpack(t, "2", "2"), string.byte(123, "2"), (string.rep(1, "2"))}
--> ["50102", 1, 2, 50, "11"]

local found = {}
for digit in string.gmatch(121, 1) do found[#found + 1] = digit end
return {found, string.gsub("aaa", "a", function() return "b" end, "1"), string.gsub("a1a", 1, {["1"] = "b"}), loadstring(1) == nil}
--> [["1", "1"], "baa", "aba", 1]

return {string.upper(1e100), ("aB\200"):lower(), ("abc"):reverse(), {("abc"):byte(-2, 10)}, {("abc"):byte(0)}, {("abc"):byte(-10, 1)}}
--> ["1E+100", "ab\xc8", "cba", [98, 99], [], [97]]

return {table.concat({1.5, 1e15, "x", -3}, ", "), table.concat({}, "x"), table.concat({1, 2}, nil, 2), struct.unpack("b", "a", nil)}
--> ["1.5, 1e+15, x, -3", "", "2", 97, 2]

local joined = table.concat({1, {}})
--> err ERR user_script:1: invalid value (table) at index 2 in table for 'concat' script: SHA, on @user_script:1.

-- Long tables are moved as short ones are.
local t = {}
for i = 1, 200 do table.insert(t, 1, i) end
local first, last = table.remove(t, 1), table.remove(t)
table.sort(t)
return {first, last, #t, t[1], t[198], table.maxn(t), select("#", table.remove(t, 500)), select("#", table.remove({}))}
--> [200, 1, 198, 2, 199, 198, 0, 0]

local t = {"a", "c", "b"}
table.sort(t, function(left, right) return left > right end)
return {t, table.foreachi(t, function(i, v) if v == "b" then return i end end), table.foreach({x = 1}, function(k) return k end)}
--> [["c", "b", "a"], 2, "x"]

return {select(2, pcall(table.sort, {{}, {}})), select(2, pcall(table.sort, {1, 2}, function() error({1}) end))}
--> ["attempt to compare two table values", [1]]

table.sort({1, 2, 3, 4, 5}, function() return true end)
--> err ERR user_script:1: invalid order function for sorting script: SHA, on @user_script:1.

local all = {unpack({}, 1, 1e9)}
--> err ERR user_script:1: too many results to unpack script: SHA, on @user_script:1.

table.insert({}, "first", 1)
--> err ERR user_script:1: bad argument #2 to 'insert' (number expected, got string) script: SHA, on @user_script:1.

-- Objects of any width are written in the order of `pairs`, also inside each other.
local function expected(value)
  if type(value) ~= "table" then return tostring(value) end
  local members = {}
  for key, item in pairs(value) do members[#members + 1] = '"' .. key .. '":' .. expected(item) end
  return "{" .. table.concat(members, ",") .. "}"
end
local same = {}
for _, width in ipairs{1, 511, 512, 513, 9000} do
  local outer = {}
  for depth = 1, width > 600 and 1 or 14 do
    local inner = {outer = outer, [depth] = 0}
    for i = 1, width do inner["k" .. i] = i % 2 == 0 and {} or i % 100 end
    outer = inner
  end
  same[#same + 1] = cjson.encode(outer) == expected(outer)
end
return same
--> [1, 1, 1, 1, 1]

return {cjson.encode({[2] = "b"}), cjson.encode({[0] = 1}), cjson.encode({{}, {{}}}), cjson.decode('"\255"'), cjson.decode('{"\255\\n":["\254"]}')["\255\n"]}
--> ["[null,\"b\"]", "{\"0\":1}", "[{},[{}]]", "\xff", ["\xfe"]]

-- The header of a map depends on its size, and a list with a hole is a map.
local heads = {}
for _, size in ipairs{0, 15, 16, 70000} do
  local map = {}
  for i = 1, size do map[-i] = i end
  local packed = cmsgpack.pack({"first", map})
  heads[#heads + 1] = {packed:byte(8), cmsgpack.unpack(packed)[2][-size] or 0}
end
return {heads, cmsgpack.pack({[2] = 1}), cmsgpack.pack({1, nil, 3}), cmsgpack.pack({1, x = 2})}
--> [[[144, 0], [143, 15], [222, 16], [223, 70000]], "\x81\x02\x01", "\x82\x01\x01\x03\x03", "\x82\x01\x01\xa1x\x02"]

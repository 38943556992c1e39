return {string.find("hello world", "wor"), string.find("hello world", "o", 6), string.find("a.b", ".", 1, true), string.find("a", "b")}
--> [7, 8, 2]

return {string.find("hello world", "(o)(.)")}
--> [5, 6, "o", " "]

return {string.match("key=value", "(%w+)=(%w+)")}
--> ["key", "value"]

return {string.match("  trim me  ", "^%s*(.-)%s*$"), string.match("2026-12-22", "%d%d%d%d"), string.match("x", "y") == nil}
--> ["trim me", "2026", 1]

return {string.match("[[nested] text]", "%b[]"), string.match("THE (quick) fox", "%((%a+)%)"), string.match("hello", "()ll()")}
--> ["[[nested] text]", "quick", 3, 5]

return {string.gsub("hello world", "o", "0"), string.gsub("abc", "%w", "%0%0"), string.gsub("abc", "", "-")}
--> ["hell0 w0rld", "aabbcc", "-a-b-c-", 4]

return {string.gsub("hello world", "(%w+)", "<%1>", 1)}
--> ["<hello> world", 1]

return {string.gsub("$name is $age", "%$(%w+)", {name = "Ann", age = 7})}
--> ["Ann is 7", 2]

return {string.gsub("abc abc", "%w+", function(word) if word == "abc" then return string.upper(word) end end)}
--> ["ABC ABC", 2]

return {string.gsub("abc", "%w*", "x"), (string.gsub("abc", "%w*", function() return "x" end)), string.gsub("a b", "^a", "c")}
--> ["xx", "xx", "c b", 1]

local words = {}
for key, value in string.gmatch("a=1, b=2", "(%w+)=(%w+)") do words[#words + 1] = key .. value end
for letter in ("xyz"):gmatch("") do words[#words + 1] = letter end
return words
--> ["a1", "b2", "", "", "", ""]

return {("THE (quick) fox"):find("%f[%a]%a+%f[%A]"), ("abcabc"):match("(abc)%1"), ("a]b"):match("[]]"), ("a-b"):match("[a%-]+"), ("x^y"):match("[%^x]+")}
--> [1, "abc", "]", "a-", "x^"]

return {("f(a,b)"):match("%((.-)%)"), ("0x1F"):match("^0[xX](%x+)$"), ("éa"):len(), ("a\0b"):find("%z")}
--> ["a,b", "1F", 3, 2, 2]

return ("x"):match("[a")
--> err ERR user_script:1: malformed pattern (missing ']') script: SHA, on @user_script:1.

return ("x"):match("%")
--> err ERR user_script:1: malformed pattern (ends with '%') script: SHA, on @user_script:1.

return ("x"):match("(x")
--> err ERR user_script:1: unfinished capture script: SHA, on @user_script:1.

local text = ("x"):gsub("x", "%2")
--> err ERR user_script:1: invalid capture index script: SHA, on @user_script:1.

return string.find(nil, "x")
--> err ERR user_script:1: bad argument #1 to 'find' (string expected, got nil) script: SHA, on @user_script:1.

return {("ab"):rep(3), ("ab"):rep(0), ("ab"):rep(-1), (""):rep(5)}
--> ["ababab", "", "", ""]

-- An iterator finds matches in batches. It returns all of them in order, and nothing afterwards.
local counts = {}
for _, length in ipairs{0, 1, 15, 16, 17, 32, 100} do
  local text, count = "", 0
  for i = 1, length do text = text .. "k" .. i .. "=\255" .. i .. ";" end
  local iterator = text:gmatch("k(%d+)()=(\255%d+)")
  for key, at, value in iterator do
    count = count + 1
    assert(key == tostring(count) and text:sub(at, at) == "=" and value == "\255" .. count)
  end
  counts[#counts + 1] = iterator() == nil and count
end
return counts
--> [0, 1, 15, 16, 17, 32, 100]

-- Later matches that take long are not lost.
local lengths = {}
for word in (("a "):rep(2) .. ("b"):rep(5000) .. (" "):rep(5000) .. "cc"):gmatch("%a+") do lengths[#lengths + 1] = #word end
return lengths
--> [1, 1, 5000, 2]

-- Every class has the characters that it has in C.
local all, sizes = "", {}
for byte = 0, 255 do all = all .. string.char(byte) end
for class in ("acdlpsuwxzACDLPSUWXZbe"):gmatch("[^b]") do sizes[#sizes + 1] = select(2, all:gsub("%" .. class, "")) end
return sizes
--> [52, 33, 10, 26, 32, 6, 26, 62, 22, 1, 204, 223, 246, 230, 224, 250, 230, 194, 234, 255, 1]

redis.register_function('f', function(keys, args) return {keys[1], args[1], redis.call('GET', 'text')} end)
--> ["key", "arg", "hello"]

redis.register_function{function_name = 'f', CALLBACK = function() return 1 end, flags = {'NO-WRITES'}, description = 7}
--> 1

local function twice(n) return 2 * n end
redis.register_function(12, twice)
redis.register_function('f', function() return {twice(2), string.rep('a', 2), cjson.encode({1})} end)
--> [4, "aa", "[1]"]

--! Only Valkey has this name.
server.register_function('f', function() return server.call('PING') end)
--> ok PONG

-- Errors name the function and its line. The first line is that with the library's name.
redis.register_function('f', function() return redis.call('INCR', 'text') end)
--> err ERR value is not an integer or out of range script: f, on @user_function:3.

redis.register_function('f', function() return KEYS end)
--> err ERR user_function:2: Script attempted to access nonexistent global variable 'KEYS' script: f, on @user_function:2.

redis.register_function('f', function() local n = math.random(2, 1) end)
--> err ERR user_function:2: bad argument #2 to 'random' (interval is empty) script: f, on @user_function:2.

redis.register_function('f', function() redis.register_function('g', function() end) end)
--> err ERR user_function:2: attempt to call field 'register_function' (a nil value) script: f, on @user_function:2.

local register = redis.register_function
register('f', function() register('g', function() end) end)
--> err ERR redis.register_function can only be called on FUNCTION LOAD command script: f, on @user_function:3.

local early = redis
redis.register_function('f', function() early.x = 1 end)
--> err ERR user_function:3: Attempt to modify a readonly table script: f, on @user_function:3.

-- The top level sees almost nothing.
return math.random()
--> err ERR Error registering functions: ERR user_function:3: Script attempted to access nonexistent global variable 'math'

return redis.call('PING')
--> err ERR Error registering functions: ERR user_function:2: Script attempted to access nonexistent global variable 'call'

x = 1
--> err ERR Error registering functions: ERR user_function:2: Attempt to modify a readonly table

x y
--> err ERR Error compiling function: user_function:2: '=' expected near 'y'

redis.log(redis.LOG_DEBUG, redis.REDIS_VERSION)
--> err ERR No functions registered

redis.register_function()
--> err ERR Error registering functions: ERR wrong number of arguments to redis.register_function

redis.register_function('f')
--> err ERR Error registering functions: ERR calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).

redis.register_function(nil, function() end)
--> err ERR Error registering functions: ERR first argument to redis.register_function must be a string

redis.register_function('f', 'g')
--> err ERR Error registering functions: ERR second argument to redis.register_function must be a function

redis.register_function('a b', function() end)
--> err ERR Error registering functions: ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long

redis.register_function('f', function() end)
redis.register_function('f', function() end)
--> err ERR Error registering functions: ERR Function already exists in the library

--! Redis takes both, and only one can be called.
redis.register_function('f', function() end)
redis.register_function('F', function() end)
--> err ERR Error registering functions: ERR Function already exists in the library

redis.register_function{function_name = 'f'}
--> err ERR Error registering functions: ERR redis.register_function must get a callback argument

redis.register_function{callback = function() end}
--> err ERR Error registering functions: ERR redis.register_function must get a function name argument

redis.register_function{function_name = {}}
--> err ERR Error registering functions: ERR function_name argument given to redis.register_function must be a string

redis.register_function{callback = 1}
--> err ERR Error registering functions: ERR callback argument given to redis.register_function must be a function

redis.register_function{description = true}
--> err ERR Error registering functions: ERR description argument given to redis.register_function must be a string

redis.register_function{flags = 'no-writes'}
--> err ERR Error registering functions: ERR flags argument to redis.register_function must be a table representing function flags

redis.register_function{flags = {'fast'}}
--> err ERR Error registering functions: ERR unknown flag given

redis.register_function{name = 'f'}
--> err ERR Error registering functions: ERR unknown argument given to redis.register_function

redis.register_function{[true] = 'f'}
--> err ERR Error registering functions: ERR named argument key given to redis.register_function is not a string

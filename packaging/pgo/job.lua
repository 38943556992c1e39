-- A job queue for `train`, with the commands and libraries that BullMQ's scripts use. BullMQ itself would make Node.js a build dependency.
-- KEYS[1] is the queue's key prefix. ARGV holds the step, the options in MessagePack, and the job's data.
local call, prefix, options = redis.call, KEYS[1], cmsgpack.unpack(ARGV[2])
local wait, active, delayed, meta = prefix .. 'wait', prefix .. 'active', prefix .. 'delayed', prefix .. 'meta'
local now = 1700000000000
local steps = {}

local function emit(event, id)
  local length = tonumber(call('HGET', meta, 'events')) or 1000
  call('XADD', prefix .. 'events', 'MAXLEN', '~', length, '*', 'event', event, 'job', id)
end

function steps.add()
  local id = call('INCR', prefix .. 'id')
  call('HMSET', prefix .. id, 'name', options.name, 'data', ARGV[3], 'options', cjson.encode(options), 'added', now, 'delay', 0)
  emit('added', id)
  call('HEXISTS', meta, 'paused')
  call('LPUSH', wait, id)
  call('ZADD', prefix .. 'marker', 0, '0')
  emit('waiting', id)
  return tostring(id)
end

function steps.take()
  call('HMGET', meta, 'paused', 'concurrency', 'max')
  call('ZRANGEBYSCORE', delayed, 0, now, 'LIMIT', 0, 1000)
  local id = call('RPOPLPUSH', wait, active)
  if not id then
    return {call('ZPOPMIN', prefix .. 'prioritized'), call('ZRANGE', delayed, 0, 0, 'WITHSCORES')}
  end
  local job = prefix .. id
  call('SET', job .. ':lock', options.name, 'PX', options.lock)
  emit('active', id)
  call('HSET', job, 'started', now)
  call('HINCRBY', job, 'attempts', 1)
  return {call('HGETALL', job), id, 0, 0}
end

function steps.finish()
  local id = call('LINDEX', active, -1)
  if not id then return 0 end
  local job = prefix .. id
  assert(call('EXISTS', job) == 1 and call('SCARD', job .. ':dependencies') == 0)
  if call('GET', job .. ':lock') == cjson.decode(call('HGET', job, 'options')).name then call('DEL', job .. ':lock') end
  call('SREM', prefix .. 'stalled', id)
  call('LREM', active, -1, id)
  call('DEL', job, job .. ':logs', job .. ':dependencies')
  emit('completed', id)
  if call('LLEN', wait) + call('LLEN', active) + call('ZCARD', delayed) == 0 then emit('drained', id) end
  return 1
end

return steps[ARGV[1]]()

-- What wrk sends: requests for one of many keys at random. Each write has another value.
--   wrk -s kv.lua http://host:port/v1/kv/ -- 0 10000 100
-- The arguments: how many of a hundred requests write; how many keys there are; and the bytes of a
-- value, which begin the names of the keys, as in 100-000000001.
local threads = 0
function setup(thread)
  threads = threads + 1
  thread:set("number", threads)
end

local writes, keys, bytes, get, put
local count = 0

-- Requests are cut beforehand where the key and the value vary: the CPU is for those who are measured.
function init(args)
  writes, keys, bytes = tonumber(args[1]), tonumber(args[2]), args[3]
  math.randomseed(os.time() + 7919 * number) -- each thread asks for other keys
  local key, value = wrk.path .. bytes .. "-@@@@@@@@@", "############" .. ("v"):rep(bytes - 12)
  get = {wrk.format("GET", key .. "?raw"):match("^(.-)@+(.*)$")} -- not as JSON
  put = {wrk.format("PUT", key, nil, value):match("^(.-)@+(.-)#+(.*)$")}
end

function request()
  local key = string.format("%09d", math.random(keys))
  if math.random(100) <= writes then
    count = count + 1
    return put[1] .. key .. put[2] .. string.format("%03d%09d", number, count) .. put[3]
  end
  return get[1] .. key .. get[2]
end

-- done prints the figures as a line of JSON. Times are in microseconds.
function done(summary, latency)
  local e = summary.errors
  io.write(string.format('{"requests":%d,"micros":%d,"p50":%d,"p99":%d,"failed":%d}\n',
    summary.requests, summary.duration, latency:percentile(50), latency:percentile(99),
    e.connect + e.read + e.write + e.status + e.timeout))
end

-- What wrk sends: requests for one of many keys at random. Each write has another value.
--   CONNECTIONS=64 wrk -c 64 -s kv.lua http://host:port/v1/kv/ -- 0 10000 100
-- The arguments: how many of a hundred requests write; how many keys there are; and the bytes of a
-- value, which begin the names of the keys, as in 100-000000001. CONNECTIONS repeats -c, which a script can't read.
-- An optional fourth argument is appended to the query of each GET, as in "&consistent".
-- READ_TOKEN and WRITE_TOKEN, if set, are the ACL tokens of the GETs and of the PUTs.
local threads = 0
function setup(thread)
  threads = threads + 1
  thread:set("number", threads)
end

local writes, keys, bytes, get, put
local count = 0

local function headers(variable)
  local token = os.getenv(variable)
  return {["X-Consul-Token"] = token ~= "" and token or nil}
end

-- Requests are cut beforehand where the key and the value vary: the CPU is for those who are measured.
function init(args)
  writes, keys, bytes = tonumber(args[1]), tonumber(args[2]), args[3]
  math.randomseed(os.time() + 7919 * number) -- each thread asks for other keys
  local key, value = wrk.path .. bytes .. "-@@@@@@@@@", "############" .. ("v"):rep(bytes - 12)
  get = {wrk.format("GET", key .. "?raw" .. (args[4] or ""), headers("READ_TOKEN")):match("^(.-)@+(.*)$")} -- not as JSON
  put = {wrk.format("PUT", key, headers("WRITE_TOKEN"), value):match("^(.-)@+(.-)#+(.*)$")}
end

function request()
  local key = string.format("%09d", math.random(keys))
  if math.random(100) <= writes then
    count = count + 1
    return put[1] .. key .. put[2] .. string.format("%03d%09d", number, count) .. put[3]
  end
  return get[1] .. key .. get[2]
end

-- measured returns how many requests took each number of microseconds, which is what the other load generators
-- count. wrk's own histogram is corrected for coordinated omission: for a request that took n, it also has invented
-- ones that took n - interval, n - 2 * interval, and so on while that exceeds the mean interval between a
-- connection's requests. So the invented part of a count is the whole count one interval higher.
local function measured(summary, latency, connections)
  -- latency(i) scans the histogram in each call, which would add a second of CPU time to a run with 512 clients.
  local histogram = require("ffi").cast("struct { uint64_t count, limit, min, max, data[1]; } **", latency)[0]
  assert(histogram.min == latency.min and histogram.max == latency.max, "this wrk has an unknown histogram")
  local interval = math.floor(summary.duration / math.floor(summary.requests / connections))
  local counts, total, max = {}, 0, latency.max
  for micros = latency.min, max do
    local invented = micros > interval and micros + interval <= max and histogram.data[micros + interval] or 0
    counts[micros] = tonumber(histogram.data[micros] - invented)
    total = total + counts[micros]
  end
  assert(total == summary.requests - summary.errors.timeout, "this wrk corrects its latencies in an unknown way")
  return counts, total
end

-- done prints the figures as a line of JSON. Times are in microseconds.
function done(summary, latency)
  local connections = assert(tonumber(os.getenv("CONNECTIONS") or ""), "set CONNECTIONS to the value of -c")
  local counts, total = measured(summary, latency, connections)
  local function percentile(p)
    local micros, seen = latency.min - 1, 0
    while seen <= math.floor(total * p / 100) do
      micros = micros + 1
      seen = seen + counts[micros]
    end
    return micros
  end
  local e = summary.errors
  io.write(string.format('{"requests":%d,"micros":%d,"p50":%d,"p99":%d,"failed":%d,"errorStatuses":%d}\n',
    summary.requests, summary.duration, percentile(50), percentile(99),
    e.connect + e.read + e.write + e.status + e.timeout, e.status))
end

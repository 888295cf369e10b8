-- Requests for `make bench`: random keys of the namespace that `raftctl bench` has filled.
local method = os.getenv("METHOD")
local body = method == "PUT" and string.rep("x", 256) or nil

function init()
  math.randomseed(os.time())
end

function request()
  return wrk.format(method, string.format("/v1/kv/bench/k%011d", math.random(0, 99999)), nil, body)
end

-- Requests for `make bench`: random keys of the namespace that `raftctl bench` has filled.
local method = os.getenv("METHOD")
local body = method == "PUT" and string.rep("x", 256) or nil
local template

function init()
  math.randomseed(os.time())
  -- Formatted once, because the load generator shares the cores with the members.
  template = wrk.format(method, "/v1/kv/bench/k%011d", nil, body)
end

function request()
  return template:format(math.random(0, 99999))
end

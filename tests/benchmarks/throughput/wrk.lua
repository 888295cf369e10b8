-- Requests for random keys of `raftctl bench`. The arguments are the method, the number of keys and the size of a value.
local template, keys

function init(arguments)
  local method = arguments[1]:upper()
  local body = method == "PUT" and string.rep("x", tonumber(arguments[3])) or nil
  keys = tonumber(arguments[2])
  math.randomseed(os.time())
  -- Formatted once, because the load generator shares the cores with the members.
  template = wrk.format(method, wrk.path .. "k%011d", nil, body)
end

function request()
  return template:format(math.random(0, keys - 1))
end

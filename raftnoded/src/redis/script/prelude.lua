-- Builds the globals that scripts see, and returns the functions that compile and run a script.
--
-- The limits are checked between instructions. So each C function that can loop for long is replaced or guarded.

local native = ...
local error, raw_pcall, raw_xpcall, select, type, tonumber, tostring = error, pcall, xpcall, select, type, tonumber, tostring
local raw_unpack, raw_set, raw_setmetatable, rawget = unpack, rawset, setmetatable, rawget
local concat, insert, remove, sort, rep, sub = table.concat, table.insert, table.remove, table.sort, string.rep, string.sub
local explain, find = native.explain, native.find

-- No table that fits in the memory has more consecutive elements. A sparse one can claim any length.
local MAX_LENGTH = 2 ^ 22

-- Read-only tables

local protected = {}

local function refuse()
  error("Attempt to modify a readonly table", 2)
end

local sealed = raw_setmetatable({}, { __newindex = refuse, __metatable = false })
protected[sealed] = true

local function protect(content)
  local proxy = raw_setmetatable({}, { __index = content, __newindex = refuse, __metatable = sealed })
  protected[proxy] = true
  return proxy
end

local function writable(change)
  return function(target, ...)
    if protected[target] then
      error("Attempt to modify a readonly table", 2)
    end
    return change(target, ...)
  end
end

-- Errors

-- Returns an error as scripts expect it. It fails if the script has exceeded a limit.
local function caught(problem)
  problem = explain(problem)
  if type(problem) == "table" and type(rawget(problem, "err")) == "string" then
    return problem.err
  end
  return problem
end

local function after_pcall(ok, ...)
  if ok then
    return true, ...
  end
  return false, caught((...))
end

local function pcall(...)
  return after_pcall(raw_pcall(...))
end

local function after_xpcall(handler, ok, ...)
  if ok then
    return true, ...
  end
  return false, (handler((explain((...)))))
end

-- The handler runs after the stack is unwound. Before that, Lua may not be counting instructions.
local function xpcall(body, handler)
  return after_xpcall(handler, raw_pcall(body))
end

-- Tables

local function check_position(position)
  position = tonumber(position)
  if position and not (position >= -MAX_LENGTH and position <= MAX_LENGTH) then
    error("position out of bounds", 3)
  end
end

-- Lua computes the size of the range in an `int`, which can overflow unless the range starts at 1.
local function unpack(list, first, last)
  -- The arguments count towards the limit of 8,000 values.
  if not (first or last) then
    return raw_unpack(list)
  end
  -- Lua gets the end that was checked, because the length of a weak table can change.
  if last == nil and type(list) == "table" then
    last = #list
  end
  check_position(first)
  check_position(last)
  return raw_unpack(list, first, last)
end

-- Returns the highest length that a C function may find. A sparse table can get longer when an element is collected.
local function longest(list)
  return getmetatable(list) ~= nil and native.is_weak(list) and table.maxn(list) or #list
end

function table.insert(list, ...)
  if protected[list] then
    error("Attempt to modify a readonly table", 2)
  elseif select("#", ...) == 2 and type(list) == "table" then
    check_position((...))
    check_position(longest(list))
  end
  insert(list, ...)
end

function table.remove(list, position)
  if position and type(list) == "table" then
    check_position(longest(list))
  end
  return remove(list, position)
end

local function less(one, other)
  return one < other
end

function table.sort(list, order)
  sort(list, order and function(one, other)
    return (order(one, other))
  end or less)
end

-- They call C functions in a loop, and Lua 5.2 removed them.
table.foreach, table.foreachi = nil, nil

-- Strings

function string.rep(text, count)
  return text == "" and "" or rep(text, count)
end

local function captures(text, first, last, capture, ...)
  if capture ~= nil then
    return capture, ...
  end
  return first and sub(text, first, last)
end

function string.match(text, pattern, from)
  return captures(text, find(text, pattern, from))
end

function string.gmatch(text, pattern)
  local from, length = 1, #tostring(text)
  if sub(pattern, 1, 1) == "^" then
    pattern = "%" .. pattern
  end
  local function advance(first, last, ...)
    if first then
      from = (last < first and first or last) + 1
      return captures(text, first, last, ...)
    end
  end
  return function()
    if from <= length + 1 then
      return advance(find(text, pattern, from))
    end
  end
end

-- Returns the text for one match. `found` has its position, then its captures.
local function substitute(text, replacement, found)
  local whole, kind = sub(text, found[1], found[2]), type(replacement)
  found[3] = found[3] or whole
  local value
  if kind == "function" then
    value = replacement(raw_unpack(found, 3))
  elseif kind == "table" then
    value = replacement[found[3]]
  else
    local parts, from = {}, 1
    while true do
      local at = find(replacement, "%", from, true)
      parts[#parts + 1] = sub(replacement, from, (at or 0) - 1)
      if not at then
        return concat(parts)
      end
      local code = sub(replacement, at + 1, at + 1)
      local number = find(code, "%d") and tonumber(code)
      parts[#parts + 1] = not number and code or number == 0 and whole or found[number + 2] or error("invalid capture index", 3)
      from = at + 2
    end
  end
  if value and type(value) ~= "string" and type(value) ~= "number" then
    error("invalid replacement value (a " .. type(value) .. ")", 3)
  end
  return value or whole
end

function string.gsub(text, pattern, replacement, most)
  text, most = sub(text, 1), tonumber(most) or math.huge
  if sub(pattern, 1, 1) == "^" and most > 1 then
    most = 1
  end
  local parts, copied, from, count = {}, 0, 1, 0
  while count < most and from <= #text + 1 do
    local found = { find(text, pattern, from) }
    local first, last = found[1], found[2]
    if not first then
      break
    end
    parts[#parts + 1] = sub(text, copied + 1, first - 1)
    parts[#parts + 1] = substitute(text, replacement, found)
    copied, from, count = last, (last < first and first or last) + 1, count + 1
  end
  parts[#parts + 1] = sub(text, copied + 1)
  return concat(parts), count
end

function string.find(text, pattern, from, is_plain)
  -- Lua searches for a pattern without special characters as plain text, and does not count ")" among them.
  is_plain = is_plain or find(pattern, ")", 1, true) and not find(pattern, "[%^$*+?.([%%-]")
  return find(text, pattern, from, is_plain)
end

string.gfind, string.dump = string.gmatch, nil
getmetatable("").__metatable = sealed

-- The generator of C is shared with other users, and starts alike in each process.
math.random, math.randomseed = native.random, native.randomseed

-- Libraries

-- Rust gets and returns many values as a table with their number, because it can hold only a few thousand.
local function spread(operation)
  return function(...)
    local results, count = operation({ ... }, select("#", ...))
    return raw_unpack(results, 1, count)
  end
end

for _, library in ipairs({ native.cmsgpack, native.struct }) do
  for name, operation in pairs(library) do
    library[name] = spread(operation)
  end
end

-- The object `redis`

local command, is_resp3
local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = "7.2.0", REDIS_VERSION_NUM = 0x070200,
  sha1hex = native.sha1hex, log = native.log,
}

function redis.pcall(...)
  return command({ ... }, select("#", ...), is_resp3)
end

function redis.call(...)
  local reply = command({ ... }, select("#", ...), is_resp3)
  if type(reply) == "table" and reply.err then
    error(reply)
  end
  return reply
end

function redis.error_reply(text)
  text = sub(text, sub(text, 1, 1) == "-" and 2 or 1)
  return { err = find(text, " ", 1, true) and text or text == "" and "ERR" or "ERR " .. text }
end

function redis.status_reply(text)
  return { ok = sub(text, 1) }
end

function redis.setresp(version)
  version = tonumber(version)
  if version ~= 2 and version ~= 3 then
    error("RESP version must be 2 or 3.", 2)
  end
  is_resp3 = version == 3
end

function redis.replicate_commands()
  return true
end

function redis.set_repl(flags)
  if flags ~= redis.REPL_ALL then
    error("Invalid replication flags: raftnode replicates every write", 2)
  end
end

-- Globals

local collect = collectgarbage

local visible = {
  _VERSION = _VERSION, assert = assert, error = error, getmetatable = getmetatable, ipairs = ipairs, next = next,
  pairs = pairs, pcall = pcall, rawequal = rawequal, rawget = rawget, rawset = writable(raw_set), select = select,
  setmetatable = writable(raw_setmetatable), tonumber = tonumber, tostring = tostring, type = type, unpack = unpack,
  xpcall = xpcall,
  collectgarbage = function(option)
    return option == "count" and collect("count") or 0
  end,
  bit = protect(native.bit), cjson = protect(native.cjson), cmsgpack = protect(native.cmsgpack),
  math = protect(math), redis = protect(redis), string = protect(string), struct = protect(native.struct),
  table = protect(table),
}

raw_setmetatable(visible, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
})

local globals = protect(visible)
visible._G = globals

-- Returns the script whose text `read` returns in pieces, or nil and an error.
local function compile(read)
  -- The parser does not protect the name from the collector, so it must be an argument.
  local script, problem = load(read, "@user_script")
  if script then
    return setfenv(script, globals)
  end
  return nil, explain(problem)
end

local place

-- Notes the line of the script in which an error happened.
local function locate(problem)
  for level = 3, 12 do
    local _, found = raw_pcall(error, "", level)
    if sub(found, 1, 12) == "user_script:" then
      place = sub(found, 1, -3)
      break
    end
  end
  return problem
end

-- Returns the result of a script, its error, and whether it has chosen version 3 of the protocol.
local function run(script, host, keys, arguments)
  command, is_resp3, place, visible.KEYS, visible.ARGV = host, false, nil, keys, arguments
  local ok, result = raw_xpcall(script, locate)
  command, visible.KEYS, visible.ARGV = nil, nil, nil
  if ok then
    return result, nil, is_resp3
  end
  return nil, { explain(result), place }, is_resp3
end

return compile, run

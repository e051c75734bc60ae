-- Turns a fresh Lua state into the sandbox of one script, and returns the function that runs it.
-- `host` holds the functions of sandbox.rs.

local host = ...
local error, pcall, select, type = error, pcall, select, type
local spend, spend_on_string, spend_on_pattern = host.spend, host.spend_on_string, host.spend_on_pattern

-- Nothing may load code, reach an environment, or run where instructions are not counted.
collectgarbage, coroutine, dofile, gcinfo, getfenv, load, loadfile, loadstring = nil
module, newproxy, print, require, setfenv, string.dump, string.gfind = nil

-- A script cannot catch the error that aborts it.
local function checked(ok, ...)
  if not ok then host.rethrow_abort((...)) end
  return ok, ...
end

local function plain_error(ok, first, ...)
  if not ok and type(first) == "table" and type(first.err) == "string" then
    return false, first.err
  end
  return ok, first, ...
end

function _G.pcall(...)
  return plain_error(checked(pcall(...)))
end

-- The handler runs after the unwinding: inside the instruction hook it would not be counted.
function xpcall(body, handler)
  local function handled(ok, ...)
    if ok then return ok, ... end
    return false, (select(2, checked(pcall(handler, (...)))))
  end
  return handled(checked(pcall(body)))
end

-- A library function is one instruction however long it takes, so each pays for its work.
local function size(value)
  local kind = type(value)
  return (kind == "string" or kind == "table") and #value or 0
end

local function long_result(result, ...)
  spend_on_string(size(result))
  return result, ...
end

local function many_results(...)
  spend(select("#", ...))
  return ...
end

local function meter(library, name, before, after)
  local original = library[name]
  library[name] = function(...)
    if before then before(...) end
    if after then return after(original(...)) end
    return original(...)
  end
end

local function first_string(text) spend_on_string(size(text)) end
local function shifted(list, index)
  if type(index) == "number" then spend(size(list) - index) end
end

for _, name in ipairs({ "format", "lower", "reverse", "sub", "upper" }) do
  meter(string, name, nil, long_result)
end
meter(string, "rep", function(_, count) spend(tonumber(count) or 0) end, long_result)
meter(string, "byte", nil, many_results)
meter(_G, "unpack", nil, many_results)
meter(_G, "tonumber", first_string)
meter(table, "concat", function(list) spend(4 * size(list)) end, long_result)
meter(table, "sort", function(list)
  local bytes = 0
  for index = 1, type(list) == "table" and #list or 0 do
    if type(list[index]) == "string" then bytes = bytes + #list[index] end
  end
  spend(64 * size(list) + bytes / 16)
end)
meter(table, "insert", function(list, index, value)
  if value ~= nil then shifted(list, index) end
end)
meter(table, "remove", shifted)
function table.maxn(list)
  local largest = 0
  for key in pairs(list) do
    if type(key) == "number" and key > largest then largest = key end
  end
  return largest
end

meter(string, "find", function(text, pattern, start, is_plain)
  spend_on_pattern(is_plain and "plain" or "first", text, pattern, start or 1)
end)
meter(string, "match", function(text, pattern, start)
  spend_on_pattern("first", text, pattern, start or 1)
end)
meter(string, "gmatch", function(text, pattern) spend_on_pattern("each", text, pattern, 1) end)

-- Each level of gsub keeps a large buffer on the stack of the thread.
local gsub, gsub_depth = string.gsub, 0
function string.gsub(text, pattern, replacement, count)
  local matches = spend_on_pattern("all", text, pattern, 1)
  if type(replacement) == "string" then spend(matches * #replacement / 2) end
  if gsub_depth == 16 then error("string.gsub is nested too deeply", 2) end
  gsub_depth = gsub_depth + 1
  local ok, result, replaced = checked(pcall(gsub, text, pattern, replacement, count))
  gsub_depth = gsub_depth - 1
  if not ok then error(result, 0) end
  return long_result(result, replaced)
end

-- The generator of the C library is shared by the whole process.
local floor, state = math.floor, host.seed
function math.randomseed(seed) state = floor(seed) % 2147483646 + 1 end
function math.random(low, high)
  state = state * 48271 % 2147483647
  local fraction = (state - 1) / 2147483646
  if not low then return fraction end
  if not high then low, high = 1, low end
  if low > high then error("bad argument to 'random' (interval is empty)", 2) end
  return floor(low + fraction * (high - low + 1))
end

redis = {
  pcall = host.command,
  call = function(...)
    local reply = host.command(...)
    if type(reply) == "table" and reply.err then error(reply) end
    return reply
  end,
  error_reply = function(text) return { err = text } end,
  status_reply = function(text) return { ok = text } end,
  sha1hex = host.sha1hex,
  setresp = function(version)
    if version ~= 2 then error("scripts see only RESP2 replies", 2) end
  end,
  replicate_commands = function() return true end,
  log = function() end,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
}
cjson = { encode = host.encode_json, decode = host.decode_json, null = host.null }
KEYS, ARGV = host.keys, host.arguments

setmetatable(_G, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
  __newindex = function() error("Attempt to modify a readonly table", 2) end,
})

return function(script)
  return checked(pcall(script))
end

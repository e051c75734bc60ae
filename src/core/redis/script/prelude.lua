-- Turns a fresh Lua state into the sandbox of one script. The functions of library/ are in place.

local error, next, pcall, rawget, rawset, select, sort, tostring, type =
  error, next, pcall, rawget, rawset, select, table.sort, tostring, type

-- Nothing may load code, reach an environment, collect garbage, or run without the hook.
collectgarbage, coroutine, dofile, gcinfo, getfenv, load, loadfile, loadstring = nil
module, newproxy, print, require, setfenv, string.dump, string.gfind = nil

-- Each run sets these.
KEYS, ARGV = false, false

local function plain_error(ok, ...)
  if not ok and type((...)) == "table" and type(rawget(..., "err")) == "string" then
    return false, rawget(..., "err")
  end
  return ok, ...
end

function _G.pcall(...)
  return plain_error(pcall(...))
end

-- The handler runs after the unwinding: for an error that the hook raised it would not be metered.
function xpcall(body, handler)
  local function handled(ok, ...)
    if ok then return ok, ... end
    return false, (select(2, pcall(handler, (...))))
  end
  return handled(pcall(body))
end

-- The time that these take in C cannot be told from their arguments.
local function expect(value, wanted, number, name)
  if type(value) ~= wanted then
    error(("bad argument #%d to '%s' (%s expected, got %s)"):format(number, name, wanted, type(value)), 3)
  end
end

local function ascending(one, other) return one < other end

function table.sort(list, is_less)
  expect(list, "table", 1, "sort")
  if is_less ~= nil then expect(is_less, "function", 2, "sort") end
  local copy, length = {}, #list
  for index = 1, length do copy[index] = rawget(list, index) end
  sort(copy, is_less or ascending)
  for index = 1, length do rawset(list, index, copy[index]) end
end

function table.maxn(list)
  expect(list, "table", 1, "maxn")
  local largest = 0
  for key in next, list do
    if type(key) == "number" and key > largest then largest = key end
  end
  return largest
end

function table.foreach(list, visit)
  expect(list, "table", 1, "foreach")
  expect(visit, "function", 2, "foreach")
  for key, value in next, list do
    local result = visit(key, value)
    if result ~= nil then return result end
  end
end

function table.foreachi(list, visit)
  expect(list, "table", 1, "foreachi")
  expect(visit, "function", 2, "foreachi")
  for index = 1, #list do
    local result = visit(index, rawget(list, index))
    if result ~= nil then return result end
  end
end

redis.LOG_DEBUG, redis.LOG_VERBOSE, redis.LOG_NOTICE, redis.LOG_WARNING = 0, 1, 2, 3
redis.REPL_NONE, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.REPL_ALL = 0, 1, 2, 2, 3
redis.REDIS_VERSION, redis.REDIS_VERSION_NUM = "7.4.0", 0x070400
function redis.replicate_commands() return true end
function redis.breakpoint() return false end
function redis.debug() end

-- All strings share their metatable, so a script gets a stand-in.
getmetatable("").__metatable = { __index = string }

setmetatable(_G, {
  __index = function(_, name)
    error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
  end,
  __newindex = function() error("Attempt to modify a readonly table", 2) end,
})

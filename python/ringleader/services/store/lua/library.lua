-- Builds the global variables that scripts see. What is not named here cannot be reached.
--
-- A script cannot pause inside a C function, so the arguments of the slow ones are bounded.

local host, guard, patterns, libraries = ...
local serve, floor, STRING_BYTES = host.serve, math.floor, host.STRING_BYTES
local pcall, select, tonumber, type = pcall, select, tonumber, type

local function pick(from, names, into)
  for name in names:gmatch("%S+") do into[name] = assert(from[name]) end
  return into
end

-- All scripts share the libraries, so an empty table stands for each. The functions that ignore
-- metatables look up its contents here, or refuse to change it.
local contents = {}

local function refuse_change() error("Attempt to modify a readonly table", 2) end

local function read_only(library)
  local proxy = setmetatable({}, { __index = library, __newindex = refuse_change, __metatable = false })
  contents[proxy] = library
  return proxy
end

-- What only Redis or Valkey has. A script finds none of it, and is undone if it then fails.
local UNSUPPORTED = {}
for name in ([[
  collectgarbage coroutine gcinfo getfenv load loadstring os server setfenv
  cjson.decode_array_with_array_mt cjson.new cmsgpack._COPYRIGHT cmsgpack._DESCRIPTION
  redis.REDIS_VERSION redis.REDIS_VERSION_NUM redis.REPL_ALL redis.REPL_AOF redis.REPL_NONE
  redis.REPL_REPLICA redis.REPL_SLAVE redis.acl_check_cmd redis.breakpoint redis.debug
  redis.set_repl redis.setresp string.dump string.gfind table.foreach table.foreachi table.setn
]]):gmatch("%S+") do
  UNSUPPORTED[name] = true
end

local function note_absence(prefix, name)
  if type(name) == "string" and UNSUPPORTED[prefix .. name] then serve("lacks", prefix .. name) end
end

-- pcall and xpcall ---------------------------------------------------------------------------

-- Passes on the results of Lua's own pcall, unless that has caught a stop.
local function unless_stopped(ok, ...)
  if ok then return true, ... end
  local problem = ...
  guard.caught(problem)
  if type(problem) == "string" then -- A position in these files means nothing to a script.
    local _, last = string.find(problem, "^sandbox:%d+: ")
    if last then return false, string.sub(problem, last + 1) end
  end
  return false, problem
end

local function protected(...) return unless_stopped(pcall(...)) end

-- As in Redis, pcall turns the error of a command into its text.
local function as_text(ok, ...)
  if not ok and type((...)) == "table" and type(rawget(..., "err")) == "string" then
    return false, rawget(..., "err")
  end
  return ok, ...
end

-- Lua's own xpcall would run the handler inside the hook that raises a stop, where nothing ends it.
local function handled(handler, ok, ...)
  if ok then return true, ... end
  return false, (select(2, protected(handler, ...)))
end

-- string -------------------------------------------------------------------------------------

local strings = pick(string, "byte char len sub", pick(patterns, "find gmatch gsub match", {}))

local function bounded(name, bytes)
  if bytes > STRING_BYTES then guard.too_long("string." .. name, STRING_BYTES) end
end

local function size(value) return type(value) == "string" and #value or 24 end

for name, convert in pairs(pick(string, "lower reverse upper", {})) do
  strings[name] = function(text)
    bounded(name, size(text))
    return convert(text)
  end
end

local rep, format = string.rep, string.format

function strings.rep(text, count)
  local times = tonumber(count)
  if text == "" or times and not (times >= 1) then return "" end
  bounded("rep", (type(text) == "number" and #tostring(text) or size(text)) * (times or 0))
  return rep(text, count)
end

function strings.format(...)
  local values, bytes = { ... }, 0
  for at = 1, select("#", ...) do bytes = bytes + size(values[at]) end
  bounded("format", bytes)
  return format(...)
end

local meta = getmetatable("")
meta.__index, meta.__metatable = strings, false

-- table --------------------------------------------------------------------------------------

local tables = pick(table, "getn", {})
local concat, insert, remove, sort, unpack = table.concat, table.insert, table.remove, table.sort, unpack

local function length(list) return type(list) == "table" and #list or 0 end

-- Bounds the elements that move up or down behind a position.
local function shift(list, position)
  position = tonumber(position)
  if not position then return end
  local moved = length(list) - position
  if not (moved <= STRING_BYTES / 4 and position < 2 ^ 31) then
    guard.stop(("table.insert and table.remove move at most %d elements"):format(STRING_BYTES / 4))
  end
end

function tables.insert(list, ...)
  if contents[list] then refuse_change() end
  if select("#", ...) > 1 then shift(list, ...) end
  return insert(list, ...)
end

function tables.remove(list, position)
  shift(list, position)
  return remove(list, position)
end

-- Returns the elements from `from` to `to` as strings, in a new list.
local function texts(list, from, to)
  local all = {}
  for at = from, to do all[#all + 1] = concat(list, "", at, at) end
  return all
end

-- C would be slow to format many numbers, so that happens here, where the script can pause.
function tables.concat(list, separator, first, last)
  local from, to, bytes, numbers = tonumber(first) or 1, tonumber(last) or length(list), 0, 0
  if type(list) == "table" then
    for at = from, to do
      local value = rawget(list, floor(at))
      if value == nil then break end
      if type(value) == "number" then numbers = numbers + 1 end
      bytes = bytes + size(value) + (separator and size(separator) or 0)
    end
  end
  if bytes > 4 * STRING_BYTES then guard.too_long("table.concat", 4 * STRING_BYTES) end
  if numbers > host.PIECE_ITEMS then return concat(texts(list, math.modf(from), to), separator) end
  return concat(list, separator, first, last)
end

local function less(a, b) return a < b end

-- C always gets a Lua function to compare with, so that the hook runs.
function tables.sort(list, before)
  if before ~= nil and type(before) ~= "function" then
    error(("bad argument #2 to 'sort' (function expected, got %s)"):format(type(before)))
  end
  sort(list, before and function(a, b) return before(a, b) end or less)
end

function tables.maxn(list)
  local most = 0
  for key in pairs(list) do
    if type(key) == "number" and key > most then most = key end
  end
  return most
end

-- math ---------------------------------------------------------------------------------------

local maths = {}
for name, value in pairs(math) do maths[name] = value end

-- The generator is lrand48, as in Redis. Its 48 bits are kept as two halves, which doubles hold.
function maths.randomseed(seed)
  seed = math.modf(tonumber(seed) or error("bad argument #1 to 'randomseed' (number expected)"))
  local run = guard.run
  run.high, run.low = floor(seed % 2 ^ 32 / 2 ^ 8), seed % 2 ^ 8 * 2 ^ 16 + 0x330E
end

function maths.random(...)
  local run, count, least, most = guard.run, select("#", ...), ...
  if not run.low then maths.randomseed(serve("seed")) end
  local low = run.low * 0xECE66D + 0xB
  run.high = (run.high * 0xECE66D + run.low * 0x5DE + floor(low / 2 ^ 24)) % 2 ^ 24
  run.low = low % 2 ^ 24
  local fraction = (run.high * 2 ^ 7 + floor(run.low / 2 ^ 17)) % (2 ^ 31 - 1) / (2 ^ 31 - 1)
  if count == 0 then return fraction end
  if count > 2 then error("wrong number of arguments") end
  if count == 1 then least, most = 1, least end
  least, most = math.modf(least), math.modf(most)
  if least > most then error(("bad argument #%d to 'random' (interval is empty)"):format(count)) end
  return floor(fraction * (most - least + 1)) + least
end

-- redis --------------------------------------------------------------------------------------

local redis = {
  call = host.call, pcall = host.pcall,
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
}

function redis.replicate_commands() return true end

function redis.status_reply(...)
  if select("#", ...) ~= 1 or type((...)) ~= "string" then
    return { err = "ERR wrong number or type of arguments" }
  end
  return { ok = ... }
end

function redis.error_reply(...)
  local reply = redis.status_reply(...)
  if reply.err then return reply end
  local text = string.sub(reply.ok, string.byte(reply.ok) == 45 and 2 or 1, host.LINE_BYTES)
  return { err = string.find(text, " ", 1, true) and text or "ERR " .. text }
end

function redis.sha1hex(...)
  if select("#", ...) ~= 1 then error({ err = "ERR wrong number of arguments" }) end
  local text = type((...)) == "string" and ... or type((...)) == "number" and tostring(...) or ""
  if #text > 4 * STRING_BYTES then guard.too_long("redis.sha1hex", 4 * STRING_BYTES) end
  return serve("sha1", text)
end

function redis.log(level, ...)
  if select("#", ...) == 0 then
    error({ err = "ERR redis.log() requires two arguments or more." })
  elseif not tonumber(level) then
    error({ err = "ERR First argument must be a number (log level)." })
  elseif not (tonumber(level) >= 0 and tonumber(level) < 4) then
    error({ err = "ERR Invalid debug level." })
  end
  local words = {}
  for _, word in ipairs({ ... }) do
    if #words < 16 and (type(word) == "string" or type(word) == "number") then
      words[#words + 1] = string.sub(word, 1, host.LINE_BYTES)
    end
  end
  if tonumber(level) >= redis.LOG_NOTICE then serve("log", concat(words, " ")) end
end

-- the base functions -------------------------------------------------------------------------

local globals = pick(_G, "_VERSION assert error ipairs rawequal select setmetatable tonumber tostring type", {})

libraries.math, libraries.redis, libraries.string, libraries.table = maths, redis, strings, tables
for name, library in pairs(libraries) do
  setmetatable(library, { __index = function(_, field) note_absence(name .. ".", field) end })
  globals[name] = read_only(library)
end

function globals.getmetatable(...)
  if type((...)) == "string" then serve("lacks", "the metatable of strings") end
  return getmetatable(...)
end

function globals.next(list, key) return next(contents[list] or list, key) end

function globals.pairs(list)
  if contents[list] then return globals.next, list, nil end
  if not rawequal(list, guard.run.environment) then return pairs(list) end
  local all = {}
  for name, value in pairs(globals) do all[name] = value end
  for name, value in pairs(list) do all[name] = value end
  return pairs(all)
end

function globals.rawget(list, key)
  if contents[list] then return list[key] end
  local value = rawget(list, key)
  if value ~= nil or not rawequal(list, guard.run.environment) then return value end
  note_absence("", key)
  return rawget(globals, key)
end

function globals.rawset(list, ...)
  if contents[list] then refuse_change() end
  return rawset(list, ...)
end

function globals.pcall(...) return as_text(protected(...)) end

function globals.xpcall(callee, handler) return handled(handler, protected(callee)) end

-- Lua 5.1 computes the number of results in 32 bits, which can overflow.
function globals.unpack(...)
  local list, first, last = ...
  local from, to = tonumber(first) or 1, tonumber(last) or length(list)
  if not (math.abs(from) < 2 ^ 30 and math.abs(to) < 2 ^ 30) then
    if not (to - from < 8000) then error("too many results to unpack") end
    guard.stop("unpack takes only positions below 2^30")
  end
  return unpack(...)
end

setmetatable(globals, {
  __index = function(_, name)
    note_absence("", name)
    name = string.sub(tostring(name), 1, host.LINE_BYTES)
    error("Script attempted to access nonexistent global variable '" .. name .. "'", 2)
  end,
})

return globals

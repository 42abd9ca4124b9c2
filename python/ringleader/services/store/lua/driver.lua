-- Starts and resumes scripts for sandbox.py, and passes their calls and replies as plain values.
--
-- `start` and `proceed` return a kind of outcome and its values. Python never reads a script's
-- table, because that could run a metamethod outside the guard.

local host, guard, globals, PROTECTED = ...
local create, resume, yield, status =
  coroutine.create, coroutine.resume, coroutine.yield, coroutine.status
local type, select, unpack, rawget, setfenv = type, select, unpack, rawget, setfenv
local sub, format, LINE_BYTES = string.sub, string.format, host.LINE_BYTES

local CALL, VALUE, PIECE, FAILED, STOPPED, PAUSED = 1, 2, 3, 4, 5, 6
local ARRAY, END, STATUS, ERROR, DOUBLE, MAP, SET = 1, 2, 3, 4, 5, 6, 7
local ENVIRONMENT = { __index = globals, __metatable = false }

local runs = {}
local driver = {}

function driver.compile(text)
  local script, problem = loadstring(text, "@user_script")
  if not script then return false, problem end
  return setfenv(script, globals), string.dump(script)
end

function driver.close(id)
  local run = runs[id]
  if not run then return end
  runs[id], guard.run = nil, false
  setfenv(run.script, globals)
  for thread in pairs(run.threads) do debug.sethook(thread) end
end

local function field(value, name, kind)
  value = rawget(value, name)
  return type(value) == kind and value
end

-- Returns the string in a table that stands for a big number or a verbatim string.
local function string_in(value)
  local number, verbatim = field(value, "big_number", "string"), field(value, "verbatim_string", "table")
  if number then return (string.gsub(sub(number, 1, LINE_BYTES), "[\r\n]", " ")) end
  return verbatim and field(verbatim, "format", "string") and field(verbatim, "string", "string")
end

-- Yields a reply in pieces. In a piece, `true` is followed by ARRAY, MAP, SET or END, by STATUS or
-- ERROR and a text, or by DOUBLE and a number. Every other value stands for itself.
local function flatten(reply)
  local piece, count, items, bytes, sent, mapped = {}, 0, 0, 0, 0, 0
  local function put(value)
    count = count + 1
    piece[count] = value
  end
  local function walk(value, depth, is_mapped)
    local kind = type(value)
    if is_mapped then mapped = mapped + 1 end
    if mapped > host.REPLY_MAPPED_ITEMS then guard.stop("reply") end
    items, bytes = items + 1, bytes + (kind == "string" and #value or 0)
    if items > host.REPLY_ITEMS or bytes > host.REPLY_BYTES then guard.stop("reply") end
    if count >= host.PIECE_ITEMS or count > 0 and bytes - sent > host.STRING_BYTES then
      yield(PIECE, unpack(piece, 1, count))
      count, sent = 0, bytes
    end
    if kind ~= "table" then
      return put((kind == "string" or kind == "number") and value or value == true and 1)
    end
    local failure, double = field(value, "err", "string"), field(value, "double", "number")
    local line = failure or field(value, "ok", "string")
    local text = not (line or double) and string_in(value)
    if text then return walk(text, depth) end
    put(true)
    if line then
      line = sub(line, 1, LINE_BYTES)
      bytes = bytes + #line
    end
    if line or double then
      put(failure and ERROR or line and STATUS or DOUBLE)
      return put(line or double)
    end
    if depth == 0 then guard.stop("reply") end
    local map, set = field(value, "map", "table"), field(value, "set", "table")
    put(map and MAP or set and SET or ARRAY)
    if map or set then
      for key, item in pairs(map or set) do
        if map and type(key) ~= "string" and type(key) ~= "number" then guard.stop("key") end
        walk(key, depth - 1, true)
        if map then walk(item, depth - 1, true) end
      end
    else
      for _, item in ipairs(value) do walk(item, depth - 1, is_mapped) end
    end
    put(true)
    put(END)
  end
  walk(reply, host.REPLY_DEPTH)
  return PIECE, unpack(piece, 1, count)
end

-- Returns the text of the error that ended a coroutine, and the script's line in which it arose.
local function describe(thread, problem)
  local line = 1
  for level = 0, 32 do
    local frame = debug.getinfo(thread, level, "Sl")
    if frame and frame.source == "@user_script" then
      line = frame.currentline
      break
    end
  end
  if type(problem) == "table" then
    problem = rawget(problem, "err")
    return type(problem) == "string" and sub(problem, 1, LINE_BYTES) or "ERR unknown error", line
  end
  problem = type(problem) == "userdata" and "userdata" or sub(tostring(problem), 1, LINE_BYTES)
  return "ERR " .. string.gsub(problem, "^sandbox:%d+:", "user_script:" .. line .. ":"), line
end

local function raise()
  local run = guard.run
  local failure = run.failure
  run.failure = nil
  error(failure)
end

local settle

-- Gives a call its result. The error of redis.call is raised by a hook, as the call returns.
local function answer(run, result, failed)
  if failed and not run.protected then
    run.failure = result
    debug.sethook(run.innermost, raise, "r")
  end
  return settle(run, resume(run.thread, result))
end

-- Returns the arguments of a call as strings, or answers the call if they are not valid.
local function call(run, ...)
  if ... == guard.PAUSE then return PAUSED, false end
  run.protected = ... == PROTECTED
  local args, first, last, bytes = { ... }, run.protected and 2 or 1, select("#", ...), 0
  local problem = first > last and "ERR Please specify at least one argument for this redis lib call"
  for at = first, last do
    local kind = type(args[at])
    if kind == "string" then
      bytes = bytes + #args[at]
    elseif kind == "number" then
      local number = args[at] -- A small integer is much quicker to format as one.
      args[at] = format(number > 0 and number < 2 ^ 31 and number % 1 == 0 and "%d" or "%.17g", number)
    else
      problem = "ERR Lua redis lib command arguments must be strings or integers"
    end
  end
  if problem then
    guard.charge(4096 + 16 * last)
    return answer(run, { err = problem }, true)
  end
  if bytes > host.CALL_BYTES then return STOPPED, "memory" end
  return CALL, unpack(args, first, last)
end

local function deliver(ok, ...)
  if ok then return ... end
  return STOPPED, guard.stopped or "memory"
end

-- Turns the results of resuming a script into an outcome.
function settle(run, ok, ...)
  if guard.stopped then return STOPPED, guard.stopped end
  if not ok then
    if ... == "not enough memory" then return STOPPED, "memory" end
    return FAILED, describe(run.thread, ...)
  end
  if status(run.thread) == "suspended" then return call(run, ...) end
  local reply = ...
  local kind = type(reply)
  if kind == "table" or kind == "string" and #reply > host.STRING_BYTES then
    run.pieces = create(flatten)
    return deliver(resume(run.pieces, reply))
  end
  driver.close(run.id)
  return VALUE, (kind == "string" or kind == "number") and reply or reply == true and 1
end

-- The values are the keys and then the arguments. If `keys` is false, they are two tables.
-- They take `kib` KiB, which count as the script's memory.
function driver.start(id, script, kib, keys, ...)
  local KEYS, ARGV = ...
  local heap = gcinfo() - kib
  if keys then KEYS, ARGV = { unpack({ ... }, 1, keys) }, { select(keys + 1, ...) } end
  local environment = setmetatable({ KEYS = KEYS, ARGV = ARGV, _G = false }, ENVIRONMENT)
  environment._G = environment
  local thread = create(setfenv(script, environment))
  local run = {
    id = id, script = script, environment = environment, thread = thread, innermost = thread,
    threads = {}, heap = heap, protected = false,
  }
  runs[id] = run
  guard.enter(run)
  guard.watch(thread)
  return settle(run, resume(thread))
end

function driver.proceed(id, result, failed)
  local run = runs[id]
  guard.enter(run)
  if run.pieces then return deliver(resume(run.pieces)) end
  setfenv(run.script, run.environment) -- Another run of the same script may have come between.
  if type(result) == "table" or type(result) == "string" and #result > 65536 then
    guard.watch(run.innermost)
  end
  return answer(run, result, failed)
end

-- These two save the most common replies a call of `line` or `extend`. A nil stands for false.

function driver.proceed_with_status(id, text) return driver.proceed(id, { ok = text }) end

function driver.proceed_with_list(id, ...)
  local list = { ... }
  for at = 1, select("#", ...) do list[at] = list[at] or false end
  return driver.proceed(id, list)
end

-- Appends values to a table of `count` elements, or to a new table.
function driver.extend(list, count, ...)
  local values = { ... }
  if not list then return values end
  for at = 1, #values do list[count + at] = values[at] end
  return list
end

function driver.line(field, text) return { [field] = text } end

-- Does one step of garbage collection, and returns whether it ended a cycle.
function driver.collect() return collectgarbage("step", 256) end

return driver

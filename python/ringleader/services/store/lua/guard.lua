-- Pauses a script that computes for long between two calls of Redis, or else stops it.
--
-- Lua 5.1 cannot yield from a hook. So the hook only says that a pause is `due`, and the loops of
-- the script and of the libraries look at that. Where they cannot yield either, the hook raises an
-- error at last, and sets `stopped`, which makes `pcall` pass the error on.

local host = ...
local sethook, getinfo, getlocal = debug.sethook, debug.getinfo, debug.getlocal
local running, yield, clock, gcinfo = coroutine.running, coroutine.yield, os.clock, gcinfo
local INSTRUCTIONS, SECONDS, thread_time = host.INSTRUCTIONS, host.SECONDS, host.thread_time

local LEVELS = 100 -- A script whose stack is deeper does not pause.
local PERIOD = 1000 -- The hook runs after at most this many instructions.
local PERIOD_KIB = 2 ^ 17 -- The period times the script's memory stays below this.
local WORK = 2 ^ 16 -- Library functions handle this many bytes between two looks at the clock.

-- A script yields PAUSE to pause. The loops of the libraries look at `due`. The loops of a script
-- take the variables of `globals` in turn (loops.py), and `pauses` has the function for each.
-- So a loop that cannot yield, such as one in an iterator, leaves the others their chance.
local guard = { run = false, stopped = false, due = false, PAUSE = {}, globals = {}, pauses = {} }
local instructions, work, looked, began = 0, 0, false, false
local due_at, was_due, any_due, overdue, awaiting = 0, false, false, false, false
local walked = 0 -- The frames that were looked at since a pause became due.

-- These functions run none of a script's code, and end with an attempt to pause. A script whose time
-- ends in one of them is stopped only if that attempt fails.
guard.before_pause = {}

local function set_due(due)
  guard.due, any_due, walked = due, due, 0
  for name, pause in pairs(guard.pauses) do guard.globals[name] = due and pause end
end

-- Returns whether the caller's function at this level is calling the iterator of a `for` loop. Only
-- then is its newest variable the hidden one that controls the loop.
local function is_iterating(level)
  local newest
  for at = 1, math.huge do
    local name = getlocal(level + 1, at)
    if not name or name == "(*temporary)" then break end
    newest = name
  end
  return newest == "(for control)"
end

-- Ends a walk of the stack, which not every loop may repeat if the stack is deep.
local function end_walk(levels, can_yield)
  if overdue and not can_yield then guard.stop("busy") end
  walked = walked + levels
  if walked > LEVELS / 2 then set_due(false) end
  return can_yield
end

-- Returns whether the running coroutine is outside all C functions, iterators and metamethods. A
-- function without a name may be one of the last two, or may have been reached by a tail call.
function guard.can_yield()
  local callee
  for level = 2, LEVELS do
    local frame = getinfo(level, "nS")
    if not frame then return end_walk(level, true) end
    if frame.what == "C" or frame.name == "(for generator)" then return end_walk(level, false) end
    if frame.what ~= "tail" then
      if callee and not callee.name and (guard.run.has_metatables or is_iterating(level)) then
        return end_walk(level, false)
      end
      callee = frame
    end
  end
  return end_walk(LEVELS, false)
end

guard.before_pause[guard.can_yield], guard.before_pause[end_walk] = true, true

-- Returns the function that a loop calls when it finds `flags[name]` set.
local function pause_for(flags, name)
  local function pause()
    flags[name] = false
    if guard.can_yield() then yield(guard.PAUSE) end
  end
  guard.before_pause[pause] = true
  return pause
end

guard.pause = pause_for(guard, "due")
for name in host.PAUSE_VARIABLES:gmatch("%S+") do guard.pauses[name] = pause_for(guard.globals, name) end
set_due(false)

function guard.stop(reason)
  guard.stopped = guard.stopped or reason
  error(reason, 0)
end

local function is_before_pause()
  for level = 2, 8 do
    local frame = getinfo(level, "f")
    if frame and guard.before_pause[frame.func] then return true end
  end
  return false
end

-- `os.clock` is cheap but counts all threads, so it only decides when to ask Python.
local function check_time()
  local now = clock()
  if not looked then
    looked = now
  elseif now - looked > SECONDS / 8 then
    local used = thread_time()
    looked, began = now, began or used - math.min(now - looked, SECONDS / 2)
    overdue = was_due and used - began > SECONDS
    if overdue and not is_before_pause() then guard.stop("busy") end
    if used - began > SECONDS / 4 then
      was_due = true
      set_due(true)
    end
  end
end

guard.check_time = check_time

-- One instruction can compare or copy a long string, so the period shrinks as memory grows.
local function period(run)
  local kib = gcinfo() - run.heap
  return kib * PERIOD > PERIOD_KIB and math.ceil(PERIOD_KIB / kib) or PERIOD
end

local function hook()
  local run, thread = guard.run, running()
  instructions = instructions + run.threads[thread]
  if instructions > due_at then
    if instructions > INSTRUCTIONS then guard.stop("busy") end
    due_at = instructions + INSTRUCTIONS / 50
    set_due(true)
  end
  check_time()
  local count = math.min(2 * run.threads[thread], period(run))
  if count ~= run.threads[thread] then
    run.threads[thread] = count
    sethook(thread, hook, "", count)
  end
end

-- Puts a coroutine of the current script under the hook.
function guard.watch(thread)
  local run = guard.run
  local count = period(run)
  run.threads[thread] = count
  sethook(thread, hook, "", count)
end

-- Removes the hook, which Lua would otherwise remember after the coroutine is freed.
function guard.release(run, thread)
  run.threads[thread] = nil
  sethook(thread)
end

-- Makes the hook run at the next instruction of the script, if that is what runs now. The
-- period then doubles with each run, so a loop of slow instructions is noticed early.
local function look_soon()
  local run, thread = guard.run, running()
  if run and thread and run.threads[thread] and not run.failure then
    run.threads[thread] = 1
    sethook(thread, hook, "", 1)
  end
end

-- A script that builds long strings soon ends a cycle of the collector.
local function await_collection()
  getmetatable(newproxy(true)).__gc = function()
    awaiting = false -- It stays so if the memory limit makes the next line fail.
    await_collection()
    look_soon()
  end
  awaiting = true
end

-- Returns the instructions of the current stretch.
function guard.instructions() return instructions end

-- Starts the count for the next stretch of a script, which ends with a call of Redis or a pause.
function guard.enter(run)
  guard.run, guard.stopped = run, false
  instructions, work, looked, began = 0, 0, false, false
  due_at, was_due, overdue = INSTRUCTIONS / 5, false, false
  if any_due then set_due(false) end
  if not awaiting then await_collection() end
end

-- Accounts for work that a C function is about to do, during which no hook runs.
function guard.charge(bytes)
  work = work + bytes
  if work > WORK then
    work = 0
    check_time()
    look_soon()
  end
end

return guard

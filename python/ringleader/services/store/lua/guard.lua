-- Stops a script that computes for too long between two calls of Redis.
--
-- Lua 5.1 cannot yield from a hook, so such a script cannot be paused. The hook raises an error
-- instead, and sets `stopped`, which makes `pcall` pass the error on.

local host = ...
local sethook, running, clock, gcinfo = debug.sethook, coroutine.running, os.clock, gcinfo
local INSTRUCTIONS, SECONDS, thread_time = host.INSTRUCTIONS, host.SECONDS, host.thread_time

local PERIOD = 1000 -- The hook runs after at most this many instructions.
local PERIOD_KIB = 2 ^ 17 -- The period times the script's memory stays below this.
local WORK = 2 ^ 16 -- Library functions handle this many bytes between two looks at the clock.

local guard = { run = false, stopped = false }
local instructions, work, looked, began = 0, 0, false, false
local awaiting = false

function guard.stop(reason)
  guard.stopped = guard.stopped or reason
  error(reason, 0)
end

-- `os.clock` is cheap but counts all threads, so it only decides when to ask Python.
local function check_time()
  local now = clock()
  if not looked then
    looked = now
  elseif now - looked > SECONDS / 8 then
    local used = thread_time()
    looked, began = now, began or used - math.min(now - looked, SECONDS / 2)
    if used - began > SECONDS then guard.stop("busy") end
  end
end

-- One instruction can compare or copy a long string, so the period shrinks as memory grows.
local function period(run)
  local kib = gcinfo() - run.heap
  return kib * PERIOD > PERIOD_KIB and math.ceil(PERIOD_KIB / kib) or PERIOD
end

local function hook()
  local run, thread = guard.run, running()
  instructions = instructions + run.threads[thread]
  if instructions > INSTRUCTIONS then guard.stop("busy") end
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

-- Starts the count for the next stretch of a script.
function guard.enter(run)
  guard.run, guard.stopped = run, false
  instructions, work, looked, began = 0, 0, false, false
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

-- Pauses a script that computes for long between two calls of Redis, or else stops it.
--
-- Lua 5.1 cannot yield from a hook. So the hook only says that a pause is `due`, and the loops of
-- the script and of the libraries look at that. Where they cannot yield either, the hook raises an
-- error at last, and sets `stopped`, which makes `pcall` pass the error on.

local host = ...
local sethook, getinfo, getlocal = debug.sethook, debug.getinfo, debug.getlocal
local running, yield, clock, gcinfo = coroutine.running, coroutine.yield, host.monotonic, gcinfo
local DUE_SECONDS, SECONDS, thread_time = host.DUE_SECONDS, host.SECONDS, host.thread_time

local LEVELS = 100 -- A script whose stack is deeper does not pause.
local PERIOD = 1000 -- The hook runs after at most this many instructions.
local PERIOD_KIB = 2 ^ 17 -- The period times the script's memory stays below this.
local WORK = 2 ^ 16 -- Library functions handle this many bytes between two looks at the clock.

-- A stretch lasts until the script calls Redis or pauses, and begins as `running`. A state ends when
-- it has used its own CPU time. So one slow instruction never takes away the chance to pause.
-- `pausing` interrupts any state while the guard looks at the stack, which can wake the collector.
local TRANSITIONS = {
  running = { after = DUE_SECONDS, to = "due" },
  due = { after = SECONDS / 2 - DUE_SECONDS, to = "overdue" },
  overdue = { after = SECONDS / 2, to = "stopped" },
  pausing = { after = 10 * SECONDS, to = "overdue" },
  stopped = { after = 0, to = "stopped" },
}
local state = "running"

-- A script yields PAUSE to pause. The loops of the libraries look at `due`. The loops of a script
-- take the variables of `globals` in turn (loops.py), and `pauses` has the function for each.
-- So a loop that cannot yield, such as one in an iterator, leaves the others their chance.
local guard = { run = false, stopped = false, due = false, PAUSE = {}, globals = {}, pauses = {} }
local work = 0 -- The bytes that were charged since the last look at the clock.
local looked, began = false, false -- When that look was, and the CPU time at which the state began.
local awaiting = false -- Whether the end of the collector's cycle will be noticed.

local function set_due(due)
  guard.due = due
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

-- The number of a function's registers, which follows its source and lines in the dump's header.
local registers = setmetatable({}, { __mode = "k" })

-- Returns whether the caller's function at this level is calling a metamethod. Lua puts that above
-- all the function's registers, and any other callee into one of them. A tail call keeps the place.
local function is_in_metamethod(level, frame)
  if not registers[frame.func] then
    local dump = string.dump(frame.func)
    registers[frame.func] = dump:byte(12 + dump:byte(9) + #frame.source + 1 + 2 * dump:byte(8) + 4)
  end
  return getlocal(level + 1, registers[frame.func]) ~= nil
end

-- Returns whether the running coroutine is outside all C functions, iterators and metamethods. A
-- function without a name may be one of the last two, or may have been reached by a tail call.
function guard.can_yield()
  local callee
  for level = 2, LEVELS do
    local frame = getinfo(level, "nSf")
    if not frame then return true end
    if level == LEVELS / 4 then set_due(false) end -- Not every loop may repeat a long walk.
    if frame.what == "C" or frame.name == "(for generator)" then break end
    if frame.what ~= "tail" then
      if callee and not callee.name and (is_in_metamethod(level, frame) or is_iterating(level)) then break end
      callee = frame
    end
  end
  return false
end

function guard.stop(reason)
  guard.stopped = guard.stopped or reason
  error(reason, 0)
end

-- Stops the script because a function was given more bytes than it handles.
function guard.too_long(name, bytes_max)
  guard.stop(("%s handles at most %d bytes"):format(name, bytes_max))
end

local function advance(used)
  if used - began >= TRANSITIONS[state].after then state, began = TRANSITIONS[state].to, used end
  if state == "stopped" then guard.stop("busy") end
end

-- Returns the function that a loop calls when it finds `flags[name]` set.
local function pause_for(flags, name)
  return function()
    local before = state
    state, flags[name] = "pausing", false
    if guard.can_yield() then yield(guard.PAUSE) end -- A `pcall` that cannot yield resumes at once.
    if state == "pausing" then state = before end
    if began then advance(thread_time()) end
  end
end

guard.pause = pause_for(guard, "due")
for name in host.PAUSE_VARIABLES:gmatch("%S+") do guard.pauses[name] = pause_for(guard.globals, name) end
set_due(false)

-- The CPU time costs a system call, so the wall clock decides when to ask for it.
local function check_time()
  local now = clock()
  if not looked then
    looked = now
  elseif now - looked > DUE_SECONDS / 2 then
    local used = thread_time()
    looked, began = now, began or used - (now - looked)
    advance(used)
    if state ~= "running" then set_due(true) end
  end
end

-- One instruction can compare or copy a long string, so the period shrinks as memory grows.
local function period(run)
  local kib = math.min(gcinfo() - run.heap, host.STRETCH_KIB) -- It can build no longer string.
  return kib * PERIOD > PERIOD_KIB and math.ceil(PERIOD_KIB / kib) or PERIOD
end

-- Once a pause is due, a loop gets enough instructions to reach it, however slow the collector is.
local function shortest_period() return state == "running" and 1 or 16 end

local function hook()
  local run, thread = guard.run, running()
  check_time()
  local count = math.max(math.min(2 * run.threads[thread], period(run)), shortest_period())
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

-- Makes the hook run after this many instructions of the script, if that is what runs now.
local function look_after(count)
  local run, thread = guard.run, running()
  if run and thread and run.threads[thread] and not run.failure then
    sethook(thread, hook, "", count)
    run.threads[thread] = count
  end
end

-- The period then doubles with each run, so a loop of slow instructions is noticed early.
local function look_soon() look_after(shortest_period()) end

-- Pauses a library that runs in C, if that is due. The hook must not run meanwhile: each run can
-- wake the collector, and two slow steps of that would stop a script that is about to pause.
function guard.offer_pause()
  look_after(PERIOD)
  if not guard.due then check_time() end
  if guard.due then guard.pause() end
  if guard.run then look_after(math.max(period(guard.run), shortest_period())) end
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

-- Starts the count for the next stretch of a script, which ends with a call of Redis or a pause.
function guard.enter(run)
  guard.run, guard.stopped = run, false
  if state ~= "running" then set_due(false) end
  state, work, looked, began = "running", 0, false, false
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

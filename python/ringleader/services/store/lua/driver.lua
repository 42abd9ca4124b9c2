-- Compiles and runs scripts for interpreter.py, one at a time.

local host, guard, globals, reply = ...
local setfenv, setmetatable, xpcall = setfenv, setmetatable, xpcall
local sub, LINE_BYTES = string.sub, host.LINE_BYTES

local ENVIRONMENT = { __index = globals, __metatable = false }

local scripts = {} -- The compiled scripts by their SHA-1.
local driver = {}

-- Returns true and the bytecode, or false and what is wrong.
function driver.compile(sha, text)
  local script, problem = loadstring(text, "@user_script")
  if not script then return false, problem end
  scripts[sha] = setfenv(script, globals)
  return true, string.dump(script)
end

function driver.forget(sha) scripts[sha] = nil end

-- Lets go of the last script's variables. A stop skips all code, so the next request does this.
local function release()
  if guard.run then setfenv(guard.run.script, globals) end
  guard.run = false
end

-- Notes the script's line in which an error arose, before the stack is unwound.
local function note_line(problem)
  for level = 2, 34 do
    local frame = debug.getinfo(level, "Sl")
    if frame and frame.source == "@user_script" then
      guard.run.line = frame.currentline
      break
    end
  end
  return problem
end

local function describe(problem, line)
  if type(problem) == "table" then
    problem = rawget(problem, "err")
    return type(problem) == "string" and sub(problem, 1, LINE_BYTES) or "ERR unknown error"
  end
  problem = type(problem) == "userdata" and "userdata" or sub(tostring(problem), 1, LINE_BYTES)
  return "ERR " .. string.gsub(problem, "^sandbox:%d+:", "user_script:" .. line .. ":")
end

function driver.run(sha, KEYS, ARGV)
  release()
  local environment = setmetatable({ KEYS = KEYS, ARGV = ARGV, _G = false }, ENVIRONMENT)
  environment._G = environment
  guard.run = { script = scripts[sha], environment = environment }
  local ok, value = xpcall(setfenv(scripts[sha], environment), note_line)
  if ok then return reply.of_value(value) end
  guard.caught(value)
  local line = guard.run.line or 1
  return reply.of_error(describe(value, line) .. " script: " .. sha .. ", on @user_script:" .. line .. ".")
end

-- Does one step of garbage collection, and returns whether it ended a cycle.
function driver.collect()
  release()
  return collectgarbage("step", 256)
end

return driver

-- Loads the other files, and then passes each request of interpreter.py on to driver.lua.

-- Only the compiled bridge has `open_codecs`.
local call, protected_call, serve, offer_pause, open_codecs = ...

local function by_name(list)
  local found = {}
  for at = 1, #list, 2 do found[list[at]] = list[at + 1] end
  return found
end

local requests = {}

-- Returns the bytecode of one of these files, which all further states load much sooner.
function requests.dump(text) return string.dump(assert(loadstring(text, "=sandbox"))) end

function requests.load(settings, dumps)
  local host, files = by_name(settings), by_name(dumps)
  host.call, host.pcall, host.serve, host.offer_pause = call, protected_call, serve, offer_pause
  local function load(name, ...) return assert(loadstring(files[name]))(host, ...) end

  local guard = load("guard.lua")
  local codec = load("codec.lua", guard)
  local native = open_codecs and load("native.lua", guard, codec, open_codecs)
  local libraries = {
    bit = load("bit.lua", codec),
    cjson = load("cjson.lua", guard, codec, native or load("reference_json.lua", codec)),
    cmsgpack = load("cmsgpack.lua", codec, native or load("reference_msgpack.lua", codec)),
    struct = load("struct.lua", codec),
  }
  local globals = load("library.lua", guard, load("patterns.lua", guard), libraries)
  requests = load("driver.lua", guard, globals, load("reply.lua", guard))
end

return function(name, ...) return requests[name](...) end

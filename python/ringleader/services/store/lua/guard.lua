-- Holds what the libraries know of the current script, and lets them stop it.

local host = ...
local serve = host.serve

-- `run` has the script's global variables, its random numbers and its settings of cjson.
local guard = { run = false }

-- Ends the script, which is then undone. The reason continues the words "stopped, because".
function guard.stop(reason) serve("stop", reason) end

-- Stops the script because a function was given more bytes than it handles.
function guard.too_long(name, bytes_max)
  guard.stop(("%s handles at most %d bytes"):format(name, bytes_max))
end

-- Whoever catches an error calls this. It raises an error again if the script was stopped, as every
-- call of `serve` then does.
function guard.caught(problem) serve("caught", problem == "not enough memory") end

return guard

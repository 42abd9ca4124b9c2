-- Turns what a script returns into plain values, from which values.py builds the reply.
--
-- In them, `true` is followed by ARRAY, MAP, SET or END, by STATUS or ERROR and a text, or by DOUBLE
-- and a number. Every other value stands for itself. No metamethod of the script runs here.

local host, guard = ...
local type, rawget, unpack, sub = type, rawget, unpack, string.sub
local LINE_BYTES, PIECE_ITEMS, PIECE_BYTES = host.LINE_BYTES, host.PIECE_ITEMS, host.STRING_BYTES
local ITEMS, BYTES, MAPPED_ITEMS = host.REPLY_ITEMS, host.REPLY_BYTES, host.REPLY_MAPPED_ITEMS

local ARRAY, END, STATUS, ERROR, DOUBLE, MAP, SET = 1, 2, 3, 4, 5, 6, 7
local TOO_LARGE = string.format(
  "its reply has more than %d elements, %d MiB or %d levels, or more than %d elements in maps and sets",
  ITEMS, BYTES / 2 ^ 20, host.REPLY_DEPTH, MAPPED_ITEMS)
local BAD_KEY = "a map in its reply has a key that is neither a string nor a number"

local function field(value, name, kind)
  value = rawget(value, name)
  return value ~= nil and type(value) == kind and value
end

-- Returns the string in a table that stands for a big number or a verbatim string.
local function string_in(value)
  local number, verbatim = field(value, "big_number", "string"), field(value, "verbatim_string", "table")
  if number then return (string.gsub(sub(number, 1, LINE_BYTES), "[\r\n]", " ")) end
  return verbatim and field(verbatim, "format", "string") and field(verbatim, "string", "string")
end

local function scalar(value, kind)
  return (kind == "string" or kind == "number") and value or value == true and 1
end

-- Sends the values of a long reply in pieces, and returns those of the last piece.
local function flatten(reply)
  local piece, count, items, bytes, sent, mapped = {}, 0, 0, 0, 0, 0
  local function put(value)
    count = count + 1
    piece[count] = value
  end
  local function walk(value, depth, is_mapped)
    local kind = type(value)
    if is_mapped then mapped = mapped + 1 end
    items, bytes = items + 1, bytes + (kind == "string" and #value or 0)
    if items > ITEMS or bytes > BYTES or mapped > MAPPED_ITEMS then guard.stop(TOO_LARGE) end
    if count >= PIECE_ITEMS or count > 0 and bytes - sent > PIECE_BYTES then
      host.serve("piece", unpack(piece, 1, count))
      count, sent = 0, bytes
    end
    if kind ~= "table" then return put(scalar(value, kind)) end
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
    if depth == 0 then guard.stop(TOO_LARGE) end
    local map, set = field(value, "map", "table"), field(value, "set", "table")
    put(map and MAP or set and SET or ARRAY)
    if map or set then
      for key, item in pairs(map or set) do
        if map and type(key) ~= "string" and type(key) ~= "number" then guard.stop(BAD_KEY) end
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
  return unpack(piece, 1, count)
end

local reply = {}

function reply.of_value(value)
  local kind = type(value)
  if kind == "table" or kind == "string" and #value > BYTES then return flatten(value) end
  return scalar(value, kind)
end

function reply.of_error(text) return true, ERROR, text end

return reply

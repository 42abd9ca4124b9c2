-- Turns what a script returns into plain values, from which values.py builds the reply.
--
-- In them, `true` is followed by ARRAY, MAP, SET or END, by STATUS or ERROR and a text, or by DOUBLE
-- and a number. Every other value stands for itself. No metamethod of the script runs here.

local host, guard = ...
local getmetatable, ipairs, rawget, type, unpack, sub = getmetatable, ipairs, rawget, type, unpack, string.sub
local LINE_BYTES, PIECE_ITEMS, PIECE_BYTES = host.LINE_BYTES, host.PIECE_ITEMS, host.STRING_BYTES
local ITEMS, BYTES, MAPPED_ITEMS = host.REPLY_ITEMS, host.REPLY_BYTES, host.REPLY_MAPPED_ITEMS

local ARRAY, END, STATUS, ERROR, DOUBLE, MAP, SET = 1, 2, 3, 4, 5, 6, 7
local TOO_LARGE = string.format(
  "its reply has more than %d elements, %d MiB or %d levels, or more than %d elements in maps and sets",
  ITEMS, BYTES / 2 ^ 20, host.REPLY_DEPTH, MAPPED_ITEMS)
local BAD_KEY = "a map in its reply has a key that is neither a string nor a number"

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

-- Returns whether a table may stand for something else than an array.
local function may_have_field(value)
  return getmetatable(value) ~= nil or value.err or value.ok or value.double or value.map or value.set
    or value.big_number or value.verbatim_string
end

local function scalar(value, kind)
  return (kind == "string" or kind == "number") and value or value == true and 1
end

local function put_mark(piece, mark, value)
  local count = #piece
  piece[count + 1], piece[count + 2], piece[count + 3] = true, mark, value
end

-- What the current reply has so far, and its bytes when the last piece was sent.
local items, mapped, bytes, sent

-- Adds a value to a piece, and sends the pieces that become full. Returns the last piece.
local function walk(piece, value, depth, is_mapped)
  local kind = type(value)
  if is_mapped then mapped = mapped + 1 end
  items, bytes = items + 1, bytes + (kind == "string" and #value or 0)
  if items > ITEMS or bytes > BYTES or mapped > MAPPED_ITEMS then guard.stop(TOO_LARGE) end
  if #piece >= PIECE_ITEMS or bytes - sent > PIECE_BYTES then
    host.serve("piece", unpack(piece))
    piece, sent = {}, bytes
  end
  if kind ~= "table" then
    piece[#piece + 1] = scalar(value, kind)
    return piece
  end
  local map, set
  if may_have_field(value) then
    local failure, double = field(value, "err", "string"), field(value, "double", "number")
    local line = failure or field(value, "ok", "string")
    if line then
      line = sub(line, 1, LINE_BYTES)
      bytes = bytes + #line
    end
    if line or double then
      put_mark(piece, failure and ERROR or line and STATUS or DOUBLE, line or double)
      return piece
    end
    local text = string_in(value)
    if text then return walk(piece, text, depth) end
    map, set = field(value, "map", "table"), field(value, "set", "table")
  end
  if depth == 0 then guard.stop(TOO_LARGE) end
  put_mark(piece, map and MAP or set and SET or ARRAY)
  if map or set then
    for key, item in pairs(map or set) do
      if map and type(key) ~= "string" and type(key) ~= "number" then guard.stop(BAD_KEY) end
      piece = walk(piece, key, depth - 1, true)
      if map then piece = walk(piece, item, depth - 1, true) end
    end
  else
    for _, item in ipairs(value) do piece = walk(piece, item, depth - 1, is_mapped) end
  end
  put_mark(piece, END)
  return piece
end

local reply = {}

function reply.of_value(value)
  local kind = type(value)
  if kind ~= "table" and (kind ~= "string" or #value <= BYTES) then return scalar(value, kind) end
  items, mapped, bytes, sent = 0, 0, 0, 0
  return unpack(walk({}, value, host.REPLY_DEPTH))
end

function reply.of_error(text) return true, ERROR, text end

return reply

-- Packs and unpacks MessagePack for cmsgpack.lua where csrc/lua_msgpack.c is not available.

local _, codec = ...
local byte, char, sub, type, next = string.byte, string.char, string.sub, type, next
local pack_integer, unpack_integer = codec.pack_integer, codec.unpack_integer

local DEPTH = 16 -- A table that is nested deeper is packed as nil.

local msgpack = {}

-- packing ------------------------------------------------------------------------------------

-- Returns an integer after a mark. `mark` is that for `size` bytes, and the next ones double it.
local function marked(number, mark, size)
  while size < 8 and (number >= 2 ^ (8 * size) or number < -2 ^ (8 * size - 1)) do
    mark, size = mark + 1, 2 * size
  end
  return char(mark) .. pack_integer(number, size)
end

local function packed_number(number)
  if number % 1 == 0 and number >= -2 ^ 63 and number < 2 ^ 63 then
    if number >= -32 and number < 128 then return char(number % 256) end
    return marked(number, number < 0 and 0xD0 or 0xCC, 1)
  end
  local single = codec.pack_float(number, 4)
  if codec.unpack_float(single, 1, 4) == number then return "\202" .. single end
  return "\203" .. codec.pack_float(number, 8)
end

local function put_value(put, value, depth)
  local kind = type(value)
  if kind == "string" then
    put(#value < 32 and char(0xA0 + #value) or marked(#value, 0xD9, 1))
    put(value)
  elseif kind == "number" then
    put(packed_number(value))
  elseif kind == "boolean" then
    put(value and "\195" or "\194")
  elseif kind ~= "table" or depth == DEPTH then
    put("\192")
  else
    local count, most = 0, 0
    for key in next, value do
      local is_index = type(key) == "number" and key >= 1 and key % 1 == 0
      count, most = count + 1, not is_index and math.huge or key > most and key or most
    end
    if most == count then
      put(count < 16 and char(0x90 + count) or marked(count, 0xDC, 2))
      for at = 1, count do put_value(put, value[at], depth + 1) end
    else
      put(count < 16 and char(0x80 + count) or marked(count, 0xDE, 2))
      for key, item in next, value do
        put_value(put, key, depth + 1)
        put_value(put, item, depth + 1)
      end
    end
  end
end

function msgpack.pack(...)
  local values, count = { ... }, select("#", ...)
  local put, text = codec.output("cmsgpack.pack")
  for at = 1, count do put_value(put, values[at], 0) end
  return text()
end

-- unpacking ----------------------------------------------------------------------------------

-- For each mark that a number follows: the kind of the value, and the bytes of that number.
local KINDS, SIZES = {}, {}
for mark, row in pairs({
  [0xCA] = { "float", 4, 8 }, [0xCC] = { "unsigned", 1, 2, 4, 8 }, [0xD0] = { "signed", 1, 2, 4, 8 },
  [0xD9] = { "string", 1, 2, 4 }, [0xDC] = { "array", 2, 4 }, [0xDE] = { "map", 2, 4 },
}) do
  for at = 2, #row do KINDS[mark + at - 2], SIZES[mark + at - 2] = row[1], row[at] end
end

local function need(text, last)
  if last > #text then error("Missing bytes in input.") end
end

-- Returns the value at a position, and the position after it.
local function read_value(text, at)
  local mark = byte(text, at) or need(text, at)
  local kind, number = KINDS[mark], nil
  at = at + 1
  if kind then
    local size = SIZES[mark]
    need(text, at + size - 1)
    if kind == "float" then return codec.unpack_float(text, at, size), at + size end
    number, at = unpack_integer(text, at, size, kind == "signed" or size == 8), at + size
  elseif mark < 0x80 or mark >= 0xE0 then
    return mark < 0x80 and mark or mark - 256, at
  elseif mark < 0xC0 then
    kind = mark < 0x90 and "map" or mark < 0xA0 and "array" or "string"
    number = mark % (mark < 0xA0 and 16 or 32)
  elseif mark == 0xC0 then
    return nil, at
  elseif mark == 0xC2 or mark == 0xC3 then
    return mark == 0xC3, at
  else
    error("Bad data format in input.")
  end
  if kind == "string" then
    need(text, at + number - 1)
    return sub(text, at, at + number - 1), at + number
  elseif kind ~= "array" and kind ~= "map" then
    return number, at
  end
  local result = {}
  for index = 1, number do
    local key, value = index, nil
    if kind == "map" then key, at = read_value(text, at) end
    value, at = read_value(text, at)
    result[key] = value
  end
  return result, at
end

-- Returns the offset after at most `limit` values, or -1 at the end, and then those values.
function msgpack.unpack(text, limit, offset)
  local values, count, at = {}, 0, offset + 1
  while at <= #text and count < limit do
    count = count + 1
    values[count], at = read_value(text, at)
  end
  return at > #text and -1 or at - 1, unpack(values, 1, count)
end

return msgpack

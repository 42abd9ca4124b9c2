-- Offers struct, with the results that Roberto Ierusalimschy's library has in Redis on x86-64.

local _, codec = ...
local find, rep, reverse, sub = string.find, string.rep, string.reverse, string.sub

local SIZES = { b = 1, B = 1, h = 2, H = 2, l = 8, L = 8, T = 8, i = 4, I = 4, f = 4, d = 8, x = 1, c = 1, s = 0 }

local struct = {}

-- Returns a function that takes the offset in the data, and reads the next item of a format. That
-- returns the item's letter, its size, the padding before it, and whether it is little-endian.
local function items(format, name)
  local at, is_little, alignment = 1, true, 1
  format = codec.string(format, 1, name)
  local function count(default)
    local _, last = find(sub(format, at, at + 10), "^%d*")
    local number = tonumber(sub(format, at, at + last - 1)) or default
    if number >= 2 ^ 31 then error("integral size overflow") end
    at = at + last
    return number
  end
  return function(offset)
    while at <= #format do
      local letter = sub(format, at, at)
      local size = SIZES[letter]
      at = at + 1
      if size then
        if letter == "c" or letter == "i" or letter == "I" then size = count(size) end
        if letter ~= "c" and size > 32 then
          error(("integral size %d is larger than limit of 32"):format(size))
        end
        local unit = (letter == "c" or size == 0) and 1 or math.min(size, alignment)
        return letter, size, -offset % unit, is_little
      elseif letter == "<" or letter == ">" then
        is_little = letter == "<"
      elseif letter == "!" then
        alignment = count(8)
        if math.frexp(alignment) ~= 0.5 then
          error(("alignment %d is not a power of 2"):format(alignment))
        end
      elseif letter ~= " " then
        codec.refuse(1, name, ("invalid format option '%s'"):format(letter))
      end
    end
  end
end

local function packed_number(letter, size, number)
  if letter == "f" or letter == "d" then return codec.pack_float(number, size) end
  number = number >= -2 ^ 63 and number < 2 ^ 64 and math.modf(number) or number > 0 and 0 or -2 ^ 63
  return rep("\0", size - 8) .. codec.pack_integer(number, math.min(size, 8))
end

function struct.pack(format, ...)
  local next_item, values, used, offset = items(format, "pack"), { ... }, 0, 0
  local put, text = codec.output("struct.pack")
  while true do
    local letter, size, padding, is_little = next_item(offset)
    if not letter then return text() end
    local bytes = "\0"
    if letter ~= "x" then used = used + 1 end
    if letter == "c" or letter == "s" then
      bytes = codec.string(values[used], used + 1, "pack")
      if #bytes < size then codec.refuse(used + 2, "pack", "string too short") end
      bytes = letter == "s" and bytes .. "\0" or size > 0 and sub(bytes, 1, size) or bytes
    elseif letter ~= "x" then
      bytes = packed_number(letter, size, codec.number(values[used], used + 1, "pack"))
      if is_little then bytes = reverse(bytes) end
    end
    put(rep("\0", padding))
    put(bytes)
    offset = offset + padding + #bytes
  end
end

local function unpacked_number(letter, bytes)
  if letter == "f" or letter == "d" then return codec.unpack_float(bytes, 1, #bytes) end
  if bytes == "" then return 0 end
  local size = math.min(#bytes, 8)
  return codec.unpack_integer(bytes, #bytes - size + 1, size, find("bhil", letter))
end

function struct.unpack(format, data, start)
  local next_item, values = items(format, "unpack"), {}
  data = codec.string(data, 2, "unpack")
  local offset = math.modf(codec.number(start or 1, 3, "unpack")) - 1
  if not (offset >= 0) then codec.refuse(3, "unpack", "offset must be 1 or greater") end
  while true do
    local letter, size, padding, is_little = next_item(offset)
    if not letter then break end
    offset = offset + padding
    if letter == "c" and size == 0 then
      size = tonumber(table.remove(values) or "") or error("format 'c0' needs a previous size")
      size = math.modf(size)
    end
    if not (size >= 0 and offset + size <= #data) then
      codec.refuse(2, "unpack", "data string too short")
    end
    if letter == "s" then
      size = (find(data, "\0", offset + 1, true) or error("unfinished string in data")) - offset - 1
    end
    local bytes = sub(data, offset + 1, offset + size)
    if letter == "c" or letter == "s" then
      values[#values + 1] = bytes
    elseif letter ~= "x" then
      values[#values + 1] = unpacked_number(letter, is_little and reverse(bytes) or bytes)
    end
    offset = offset + size + (letter == "s" and 1 or 0)
  end
  values[#values + 1] = offset + 1
  return unpack(values)
end

function struct.size(format)
  local next_item, offset = items(format, "size"), 0
  while true do
    local letter, size, padding = next_item(offset)
    if not letter then return offset end
    if letter == "s" then codec.refuse(1, "size", "option 's' has no fixed size") end
    if letter == "c" and size == 0 then codec.refuse(1, "size", "option 'c0' has no fixed size") end
    offset = offset + padding + size
  end
end

return struct

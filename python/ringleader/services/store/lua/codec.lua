-- Holds what cjson, cmsgpack, struct and bit share: checks of arguments, output, and binary numbers.

local host, guard = ...
local byte, char, concat, unpack = string.byte, string.char, table.concat, unpack
local floor, frexp, ldexp, huge = math.floor, math.frexp, math.ldexp, math.huge
local BYTES = host.CODEC_BYTES

local codec = { null = newproxy(true) }
getmetatable(codec.null).__tostring = function() return "userdata: (nil)" end
getmetatable(codec.null).__metatable = false

function codec.refuse(position, name, why)
  error(("bad argument #%d to '%s' (%s)"):format(position, name, why))
end

function codec.number(value, position, name)
  return tonumber(value) or codec.refuse(position, name, "number expected, got " .. type(value))
end

function codec.string(value, position, name)
  if type(value) == "number" then return tostring(value) end
  if type(value) ~= "string" then
    codec.refuse(position, name, "string expected, got " .. type(value))
  end
  if #value > BYTES then guard.too_long(name, BYTES) end
  return value
end

-- Returns a function that adds a string to a text, and one that returns the text.
function codec.output(name)
  local pieces, count, joined, bytes = {}, 0, {}, 0
  local function put(piece)
    count, bytes = count + 1, bytes + #piece
    pieces[count] = piece
    if bytes > BYTES then guard.too_long(name, BYTES) end
    if count == 256 then
      joined[#joined + 1], count = concat(pieces), 0
    end
  end
  return put, function()
    joined[#joined + 1] = concat(pieces, "", 1, count)
    return joined[2] and concat(joined) or joined[1]
  end
end

-- Numbers are big-endian here, and integers are in two's complement.

function codec.pack_integer(number, size)
  local bytes = {}
  for at = size, 1, -1 do
    bytes[at] = number % 256
    number = floor(number / 256)
  end
  return char(unpack(bytes, 1, size))
end

-- The two halves are exact, so that the number is rounded only once.
function codec.unpack_integer(text, at, size, is_signed)
  local high, low = is_signed and byte(text, at) > 127 and -1 or 0, 0
  if size <= 4 then high, low = 0, high end
  for i = at, at + size - 5 do high = high * 256 + byte(text, i) end
  for i = size > 4 and at + size - 4 or at, at + size - 1 do low = low * 256 + byte(text, i) end
  return high * 2 ^ 32 + low
end

-- For the bytes of a float: the bits of its fraction, and the bias of its exponent.
local FLOATS = { [4] = { 23, 127 }, [8] = { 52, 1023 } }

function codec.pack_float(number, size)
  local bits, bias = FLOATS[size][1], FLOATS[size][2]
  local is_negative, top = number < 0 or 1 / number < 0, 2 * bias + 1
  local exponent, fraction = top, number ~= number and 2 ^ (bits - 1) or 0
  number = math.abs(number)
  if number < huge then
    exponent = number == 0 and 1 or math.max(select(2, frexp(number)) - 1 + bias, 1)
    fraction = ldexp(number, bits + bias - exponent)
    if size == 4 then fraction = fraction + 2 ^ 52 - 2 ^ 52 end -- This rounds half to even.
    exponent, fraction = exponent - 1 + floor(fraction / 2 ^ bits), fraction % 2 ^ bits
    if exponent >= top then exponent, fraction = top, 0 end
  end
  local rest = 8 * size - 16
  local head = (is_negative and 2 ^ 15 or 0) + exponent * 2 ^ (bits - rest)
  return codec.pack_integer(head + floor(fraction / 2 ^ rest), 2)
    .. codec.pack_integer(fraction, size - 2)
end

function codec.unpack_float(text, at, size)
  local bits, bias, rest = FLOATS[size][1], FLOATS[size][2], 8 * size - 16
  local head = codec.unpack_integer(text, at, 2)
  local exponent = floor(head % 2 ^ 15 / 2 ^ (bits - rest))
  local fraction = head % 2 ^ (bits - rest) * 2 ^ rest + codec.unpack_integer(text, at + 2, size - 2)
  local number
  if exponent == 2 * bias + 1 then
    number = fraction == 0 and huge or math.abs(0 / 0)
  elseif exponent == 0 then
    number = ldexp(fraction, 1 - bias - bits)
  else
    number = ldexp(fraction + 2 ^ bits, exponent - bias - bits)
  end
  return head >= 2 ^ 15 and -number or number
end

return codec

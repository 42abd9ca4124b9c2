-- Offers bit, the operations on 32 bits of Lua BitOp. Results are signed.

local _, codec = ...
local floor, select, type = math.floor, select, type

local bit = {}

-- Rounds half to even, and returns the lowest 32 bits without a sign.
local function unsigned(value, position, name)
  if type(value) ~= "number" then value = codec.number(value, position, name) end
  value = (value + 1.5 * 2 ^ 52 - 1.5 * 2 ^ 52) % 2 ^ 32
  return value == value and value or 0
end

local function signed(bits) return bits >= 2 ^ 31 and bits - 2 ^ 32 or bits end

-- At 16 * a + b + 1, this table has the bits that the nibbles a and b share.
local SHARED = { 0 }
for at = 1, 255 do
  local a, b = floor(at / 16), at % 16
  SHARED[at + 1] = 2 * SHARED[16 * floor(a / 2) + floor(b / 2) + 1] + a % 2 * (b % 2)
end

local function shared(a, b)
  local result, weight = 0, 1
  while a > 0 and b > 0 do
    local x, y = a % 16, b % 16
    result, weight = result + weight * SHARED[16 * x + y + 1], 16 * weight
    a, b = (a - x) / 16, (b - y) / 16
  end
  return result
end

for name, combine in pairs({
  band = shared,
  bor = function(a, b) return a + b - shared(a, b) end,
  bxor = function(a, b) return a + b - 2 * shared(a, b) end,
}) do
  bit[name] = function(first, ...)
    local result, others = unsigned(first, 1, name), { ... }
    for at = 1, select("#", ...) do
      result = combine(result, unsigned(others[at], at + 1, name))
    end
    return signed(result)
  end
end

local function rotate(bits, count) return bits * 2 ^ count % 2 ^ 32 + floor(bits / 2 ^ (32 - count)) end

for name, shift in pairs({
  lshift = function(bits, count) return bits * 2 ^ count % 2 ^ 32 end,
  rshift = function(bits, count) return floor(bits / 2 ^ count) end,
  arshift = function(bits, count) return floor(signed(bits) / 2 ^ count) end,
  rol = rotate,
  ror = function(bits, count) return rotate(bits, -count % 32) end,
}) do
  bit[name] = function(value, count)
    return signed(shift(unsigned(value, 1, name), unsigned(count, 2, name) % 32))
  end
end

function bit.tobit(value) return signed(unsigned(value, 1, "tobit")) end

function bit.bnot(value) return -1 - signed(unsigned(value, 1, "bnot")) end

function bit.bswap(value)
  local bytes = codec.pack_integer(unsigned(value, 1, "bswap"), 4)
  return codec.unpack_integer(string.reverse(bytes), 1, 4, true)
end

-- A negative count asks for capital letters.
function bit.tohex(value, count)
  local bits = unsigned(value, 1, "tohex")
  count = count == nil and 8 or signed(unsigned(count, 2, "tohex"))
  local digits = string.format(count < 0 and "%04X%04X" or "%04x%04x", floor(bits / 2 ^ 16), bits % 2 ^ 16)
  return string.sub(digits, 9 - math.min(math.abs(count), 8))
end

return bit

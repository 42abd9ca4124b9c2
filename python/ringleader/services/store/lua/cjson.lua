-- Offers cjson, with the results and the errors that Lua CJSON 2.1 has in Redis.

local _, guard, codec, json = ...
local byte, format, floor, select = string.byte, string.format, math.floor, select

local cjson = { null = codec.null, _NAME = "cjson", _VERSION = "2.1.0" }

local DEFAULTS = {
  converts_sparse = false, sparse_ratio = 2, sparse_safe = 10, encode_depth = 1000,
  decode_depth = 1000, precision = 14, keeps_buffer = true, encodes_invalid = false,
  decodes_invalid = true,
}
local SWITCHES = { [true] = true, [false] = false, on = true, off = false }

-- Each option is the name of a setting, with the range of a number. Changes end with the script.
local function configurable(name, ...)
  local options = { ... }
  cjson[name] = function(...)
    if select("#", ...) > #options then
      codec.refuse(#options + 1, name, "found too many arguments")
    end
    local settings, results = guard.run.cjson or setmetatable({}, { __index = DEFAULTS }), {}
    guard.run.cjson = settings
    for at, option in ipairs(options) do
      local key, least, most, value = option[1], option[2], option[3] or 2 ^ 31 - 1, select(at, ...)
      if value ~= nil and least then
        value = floor(codec.number(value, at, name))
        if not (value >= least and value <= most) then
          codec.refuse(1, name, format("expected integer between %d and %d", least, most))
        end
        settings[key] = value
      elseif value == "null" and key == "encodes_invalid" then
        settings[key] = value
      elseif value ~= nil then
        if SWITCHES[value] == nil then codec.refuse(at, name, "invalid option") end
        settings[key] = SWITCHES[value]
      end
      results[at] = settings[key]
    end
    return unpack(results)
  end
end

configurable("encode_sparse_array", { "converts_sparse" }, { "sparse_ratio", 0 }, { "sparse_safe", 0 })
configurable("encode_max_depth", { "encode_depth", 1 })
configurable("decode_max_depth", { "decode_depth", 1 })
configurable("encode_number_precision", { "precision", 1, 14 })
configurable("encode_keep_buffer", { "keeps_buffer" })
configurable("encode_invalid_numbers", { "encodes_invalid" })
configurable("decode_invalid_numbers", { "decodes_invalid" })

function cjson.encode(...)
  if select("#", ...) ~= 1 then codec.refuse(1, "encode", "expected 1 argument") end
  return json.encode(..., guard.run.cjson or DEFAULTS)
end

function cjson.decode(...)
  if select("#", ...) ~= 1 then codec.refuse(1, "decode", "expected 1 argument") end
  local text = codec.string(..., 1, "decode")
  local first, second = byte(text, 1, 2)
  if second == 0 or second and first == 0 then error("JSON parser does not support UTF-16 or UTF-32") end
  return json.decode(text, guard.run.cjson or DEFAULTS)
end

return cjson

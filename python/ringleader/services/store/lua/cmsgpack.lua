-- Offers cmsgpack, with the results and the errors that lua-cmsgpack 0.4 has in Redis.

local _, codec, msgpack = ...
local select, huge = select, math.huge

local cmsgpack = { _NAME = "cmsgpack", _VERSION = "lua-cmsgpack 0.4.0" }

function cmsgpack.pack(...)
  if select("#", ...) == 0 then codec.refuse(0, "pack", "MessagePack pack needs input.") end
  return msgpack.pack(...)
end

local function check_range(text, limit, offset)
  if not (limit >= 0 and offset >= 0) then
    error(("Invalid request to unpack with offset of %d and limit of %d."):format(offset, #text))
  elseif offset > #text then
    error(("Start offset %d greater than input length %d."):format(offset, #text))
  end
end

local function integer(value, position, name) return (math.modf(codec.number(value, position, name))) end

function cmsgpack.unpack(text)
  return select(2, msgpack.unpack(codec.string(text, 1, "unpack"), huge, 0))
end

function cmsgpack.unpack_one(text, offset)
  text, offset = codec.string(text, 1, "unpack_one"), integer(offset or 0, 2, "unpack_one")
  check_range(text, 1, offset)
  return msgpack.unpack(text, 1, offset)
end

function cmsgpack.unpack_limit(text, limit, offset)
  local name = "unpack_limit"
  text, limit, offset = codec.string(text, 1, name), integer(limit, 2, name), integer(offset or 0, 3, name)
  if limit == 0 and offset == 0 then return select(2, msgpack.unpack(text, huge, 0)) end
  check_range(text, limit, offset)
  return msgpack.unpack(text, limit, offset)
end

return cmsgpack

-- Calls the codecs of csrc/luacodecs.h, and pauses whenever they return with work left.

local host, guard, codec = ...
local select, unpack, offer_pause = select, unpack, guard.offer_pause

local open = assert(package.loadlib(host.CODECS_PATH, "rl_luacodecs_open"))
local encode, decode, pack, unpack_values, proceed = open(codec.null, host.CODEC_BYTES, guard.stop)

-- Returns false and the results.
local function finished(job, ...)
  if not job then return false, ... end
  local results, count
  offer_pause()
  repeat
    job, results, count = proceed(job)
    offer_pause()
  until not job
  return false, unpack(results, 1, count)
end

local native = {}

function native.encode(value, settings)
  local job, text = encode(value, settings.precision, settings.encode_depth, settings.sparse_ratio,
    settings.sparse_safe, settings.converts_sparse, settings.encodes_invalid)
  if job then job, text = finished(job) end
  return text
end

function native.decode(text, settings)
  local job, value = decode(text, settings.decode_depth, settings.decodes_invalid)
  if job then job, value = finished(job) end
  return value
end

function native.pack(...)
  local job, text = pack(...)
  if job then job, text = finished(job) end
  return text
end

function native.unpack(text, limit, offset)
  return select(2, finished(unpack_values(text, limit, offset)))
end

return native

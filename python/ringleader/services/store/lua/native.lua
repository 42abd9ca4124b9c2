-- Gives the codecs of csrc/luacodecs.h the interface of their reference implementations.

local host, guard, codec, open = ...

local encode, decode, pack, unpack = open(codec.null, host.CODEC_BYTES, guard.stop, host.offer_pause)

local native = { pack = pack, unpack = unpack }

function native.encode(value, settings)
  return encode(value, settings.precision, settings.encode_depth, settings.sparse_ratio,
    settings.sparse_safe, settings.converts_sparse, settings.encodes_invalid)
end

function native.decode(text, settings)
  return decode(text, settings.decode_depth, settings.decodes_invalid)
end

return native

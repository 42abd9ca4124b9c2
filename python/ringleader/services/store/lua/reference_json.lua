-- Encodes and decodes JSON for cjson.lua where csrc/lua_json.c is not available.

local _, codec = ...
local byte, char, find, format, gsub, sub =
  string.byte, string.char, string.find, string.format, string.gsub, string.sub
local floor, huge, type, next, rawget, tonumber = math.floor, math.huge, type, next, rawget, tonumber

local json, null = {}, codec.null

-- encoding -----------------------------------------------------------------------------------

local UNESCAPED = { ['"'] = '"', ["\\"] = "\\", ["/"] = "/", b = "\b", f = "\f", n = "\n", r = "\r", t = "\t" }
local ESCAPED = { ["\127"] = "\\u007f" }
for code = 0, 31 do ESCAPED[char(code)] = format("\\u%04x", code) end
for letter, meaning in pairs(UNESCAPED) do ESCAPED[meaning] = "\\" .. letter end

local SPECIAL, PIECE_BYTES = '[%z\1-\31"\\/\127]', 2 ^ 13

local function put_string(put, text)
  if #text <= 256 then return put('"' .. gsub(text, SPECIAL, ESCAPED) .. '"') end
  put('"')
  for at = 1, #text, PIECE_BYTES do
    put((gsub(sub(text, at, at + PIECE_BYTES - 1), SPECIAL, ESCAPED)))
  end
  put('"')
end

local function number_text(number, settings)
  if not (number > -huge and number < huge) then
    if settings.encodes_invalid == "null" then return "null" end
    if not settings.encodes_invalid then error("Cannot serialise number: must not be NaN or Inf") end
    if number ~= number then return "nan" end
  end
  return format(settings.precision == 14 and "%.14g" or "%." .. settings.precision .. "g", number)
end

-- Returns the length of a table that is an array, and otherwise 0. An index is an int of C.
local function array_length(list, settings)
  local most, count = 0, 0
  for key in next, list do
    if type(key) ~= "number" or key < 1 or key >= 2 ^ 31 or key % 1 ~= 0 then return 0 end
    most, count = key > most and key or most, count + 1
  end
  local ratio = settings.sparse_ratio
  if ratio == 0 or most <= count * ratio or most <= settings.sparse_safe then return most end
  if not settings.converts_sparse then error("Cannot serialise table: excessively sparse array") end
  return 0
end

local function put_value(put, value, depth, settings)
  local kind = type(value)
  if kind == "string" then
    put_string(put, value)
  elseif kind == "number" then
    put(number_text(value, settings))
  elseif kind == "boolean" then
    put(value and "true" or "false")
  elseif value == nil or value == null then
    put("null")
  elseif kind ~= "table" then
    error(format("Cannot serialise %s: type not supported", kind))
  elseif depth > settings.encode_depth then
    error(format("Cannot serialise, excessive nesting (%d)", depth))
  else
    local length, before = array_length(value, settings), "{"
    for at = 1, length do
      put(at == 1 and "[" or ",")
      put_value(put, rawget(value, at), depth + 1, settings)
    end
    if length > 0 then return put("]") end
    for key, item in next, value do
      if type(key) ~= "string" and type(key) ~= "number" then
        error(format("Cannot serialise %s: table key must be a number or string", type(key)))
      end
      put(before)
      put_string(put, type(key) == "number" and number_text(key, settings) or key)
      put(":")
      put_value(put, item, depth + 1, settings)
      before = ","
    end
    put(before == "{" and "{}" or "}")
  end
end

function json.encode(value, settings)
  local put, text = codec.output("cjson.encode")
  put_value(put, value, 1, settings)
  return text()
end

-- decoding -----------------------------------------------------------------------------------

local MARKS = {
  [123] = "T_OBJ_BEGIN", [125] = "T_OBJ_END", [91] = "T_ARR_BEGIN", [93] = "T_ARR_END",
  [58] = "T_COLON", [44] = "T_COMMA",
}
local SPACES = { [32] = true, [9] = true, [10] = true, [13] = true }
local WORDS = {
  [116] = { "true", "T_BOOLEAN", true }, [102] = { "false", "T_BOOLEAN", false },
  [110] = { "null", "T_NULL", null },
}
local VALUES = { T_STRING = true, T_NUMBER = true, T_BOOLEAN = true, T_NULL = true }

local function utf8(code)
  if code < 0x80 then return char(code) end
  local tail, room = "", 0x40
  repeat
    tail, code, room = char(0x80 + code % 0x40) .. tail, floor(code / 0x40), room / 2
  until code < room
  return char(0x100 - 2 * room + code) .. tail
end

local function code_at(text, at)
  local digits = string.match(text, "^\\u(%x%x%x%x)", at)
  return digits and tonumber(digits, 16)
end

-- Returns what the escape at a position means, and its length. Otherwise returns nil and the fault.
local function unescape(text, at)
  local letter = sub(text, at + 1, at + 1)
  if letter ~= "u" then return UNESCAPED[letter], UNESCAPED[letter] and 2 or "invalid escape code" end
  local code = code_at(text, at)
  if code and (code < 0xD800 or code > 0xDFFF) then return utf8(code), 6 end
  local low = code and code < 0xDC00 and code_at(text, at + 6)
  if not low or low < 0xDC00 or low > 0xDFFF then return nil, "invalid unicode escape code" end
  return utf8(0x10000 + (code - 0xD800) * 0x400 + low - 0xDC00), 12
end

-- Returns the number at a position as C's strtod reads it, and the position of its last byte.
local function number_at(text, at, allows_invalid)
  local _, last = find(text, "^[-+]?[%w.]*", at)
  local after = byte(text, last + 1) -- A sign here may be that of an exponent.
  if after == 43 or after == 45 then _, last = find(text, "^%d*", last + 2) end
  local word = sub(text, at, last - at < 1024 and last or at + 1024)
  if not allows_invalid and (not find(word, "^-?[%d.]") or find(word, "^-?0[%dxX]")) then return end
  for length = #word, 1, -1 do
    local number = tonumber(length == #word and word or sub(word, 1, length))
    if number then return number, at + length - 1 end
  end
end

-- Returns a function that reads the next token, and returns its kind, its value and its position.
-- The kind of an invalid token describes the fault.
local function tokens(text, settings)
  local at, stop, escape = 1, find(text, "\0", 1, true) or #text + 1, 0

  local function read_string(first)
    local put, result
    local quote = 0
    at = first + 1
    while true do
      if quote < at then quote = find(text, '"', at, true) or stop end
      if escape < at then escape = find(text, "\\", at, true) or stop end
      local last = quote < escape and quote or escape
      if last >= stop then return "unexpected end of string", nil, stop end
      local piece = sub(text, at, last - 1)
      if last == quote then
        at = last + 1
        if put then put(piece) end
        return "T_STRING", put and result() or piece, first
      end
      local meaning, length = unescape(text, last)
      if not meaning then return length, nil, last end
      if not put then put, result = codec.output("cjson.decode") end
      put(piece .. meaning)
      at = last + length
    end
  end

  return function()
    local code
    repeat
      code, at = byte(text, at), at + 1
    until not SPACES[code]
    local first = at - 1
    if MARKS[code] then return MARKS[code], nil, first end
    if code == 34 then return read_string(first) end
    if first >= stop then return "T_END", nil, first end
    local word = WORDS[code]
    if word and sub(text, first, first + #word[1] - 1) == word[1] then
      at = first + #word[1]
      return word[2], word[3], first
    end
    local is_plain = code == 45 or code >= 48 and code <= 57
    if is_plain or settings.decodes_invalid and (code == 43
      or find(text, "^[iI][nN][fF]", first) or find(text, "^[nN][aA][nN]", first))
    then
      local number, last = number_at(text, first, settings.decodes_invalid)
      if not number then return "invalid number", nil, first end
      at = last + 1
      return "T_NUMBER", number, first
    end
    return "invalid token", nil, first
  end
end

local function expected(what, kind, _, at)
  error(format("Expected %s but found %s at character %d", what, kind, at))
end

-- Reads the value that begins with this token.
local function read_value(read, depth, most, kind, value, at)
  if VALUES[kind] then return value end
  if kind ~= "T_OBJ_BEGIN" and kind ~= "T_ARR_BEGIN" then expected("value", kind, value, at) end
  if depth > most then
    error(format("Found too many nested data structures (%d) at character %d", depth, at))
  end
  local result, count, is_array = {}, 0, kind == "T_ARR_BEGIN"
  local ending = is_array and "T_ARR_END" or "T_OBJ_END"
  kind, value, at = read()
  if kind == ending then return result end
  while true do
    if is_array then
      count = count + 1
      result[count] = read_value(read, depth + 1, most, kind, value, at)
    else
      if kind ~= "T_STRING" then expected("object key string", kind, value, at) end
      local key = value
      kind, value, at = read()
      if kind ~= "T_COLON" then expected("colon", kind, value, at) end
      result[key] = read_value(read, depth + 1, most, read())
    end
    kind, value, at = read()
    if kind == ending then return result end
    if kind ~= "T_COMMA" then
      expected(is_array and "comma or array end" or "comma or object end", kind, value, at)
    end
    kind, value, at = read()
  end
end

function json.decode(text, settings)
  local read = tokens(text, settings)
  local result = read_value(read, 1, settings.decode_depth, read())
  local kind, value, at = read()
  if kind ~= "T_END" then expected("the end", kind, value, at) end
  return result
end

return json

-- Offers string.find, match, gmatch and gsub in a form that can pause.
--
-- No hook runs inside the C functions, and a short pattern can backtrack for hours. So C gets only
-- the searches whose worst case is small. The others backtrack here, and leave single items to C.

local host, guard = ...
local find, match, gmatch, gsub = string.find, string.match, string.gmatch, string.gsub
local sub, concat = string.sub, table.concat
local PATTERN_BYTES, STRING_BYTES, STEPS = host.PATTERN_BYTES, host.STRING_BYTES, host.MATCH_STEPS

local function text(value, position, name)
  local kind = type(value)
  if kind == "string" then return value end
  if kind == "number" then return tostring(value) end
  error(("bad argument #%d to '%s' (string expected, got %s)"):format(position, name, kind))
end

-- Checks the arguments, and returns them as strings, and whether C may have the search.
local function prepare(name, subject, pattern, anchors)
  subject, pattern = text(subject, 1, name), text(pattern, 2, name)
  if #pattern > PATTERN_BYTES then
    guard.stop(("a pattern may have at most %d bytes"):format(PATTERN_BYTES))
  elseif #subject > STRING_BYTES then
    guard.too_long("string." .. name, STRING_BYTES)
  end
  pattern = match(pattern, "^%Z*") -- Lua 5.1 ends a pattern at a zero byte.
  local _, loops = gsub(pattern, "[*+%-]", "")
  local _, scans = gsub(pattern, "%%[b1-9]", "")
  local _, options = gsub(pattern, "%?", "")
  local starts = anchors and sub(pattern, 1, 1) == "^" and 0 or 1
  local steps = (#subject + 1) ^ (loops + scans + starts) * 2 ^ options * (#pattern + 1)
  return subject, pattern, steps <= STEPS
end

-- Returns the position after the single character or class that begins at `at`.
local function class_end(pattern, at)
  local char = sub(pattern, at, at)
  if char == "%" then
    if at == #pattern then error("malformed pattern (ends with '%')") end
    return at + 2
  elseif char == "[" then
    at = at + (sub(pattern, at + 1, at + 1) == "^" and 2 or 1)
    repeat
      if at > #pattern then error("malformed pattern (missing ']')") end
      at = at + (sub(pattern, at, at) == "%" and 2 or 1)
    until sub(pattern, at, at) == "]"
  end
  return at + 1
end

-- Splits a pattern into items. `one` is an anchored pattern for C that matches an item once.
-- `anywhere` is the same without the anchor, for a character or a class that must occur.
local function parse(pattern, at)
  local items, open, closed, captures = {}, {}, {}, 0
  while at <= #pattern do
    local char, pair = sub(pattern, at, at), sub(pattern, at, at + 1)
    local item, after = { kind = char }, at + 1
    if char == "(" then
      captures = captures + 1
      if captures > 32 then error("too many captures") end
      item.capture = captures
      if pair == "()" then
        item.kind, after, closed[captures] = pair, at + 2, true
      else
        open[#open + 1] = captures
      end
    elseif char == ")" then
      item.capture = table.remove(open) or error("invalid pattern capture")
      closed[item.capture] = true
    elseif pair == "$" then
      item.one = "^$"
    elseif pair == "%b" or pair == "%f" then
      after = pair == "%b" and at + 4 or class_end(pattern, at + 2)
      item.kind, item.one = pair, "^" .. sub(pattern, at, after - 1)
    elseif find(pair, "^%%%d") then
      item.kind, item.capture, after = "again", tonumber(sub(pair, 2)), at + 2
      if not closed[item.capture] then error("invalid capture index") end
    else
      after = class_end(pattern, at)
      local class = after == at + 1 and gsub(char, "[$^*+?%-]", "%%%0") or sub(pattern, at, after - 1)
      item.kind, item.one = match(pattern, "^[*+?%-]", after), "^" .. class
      if not item.kind or item.kind == "+" then item.anywhere = class end
      if item.kind then item.all, after = item.one .. (item.kind == "?" and "?" or "*"), after + 1 end
    end
    items[#items + 1], at = item, after
  end
  if open[1] then error("unfinished capture") end
  return items, captures
end

-- Returns a function that finds the first match from a position on, as string.find does.
local function searcher(subject, pattern, anchors)
  local anchored = anchors and sub(pattern, 1, 1) == "^"
  local items, captures = parse(pattern, anchored and 2 or 1)
  local starts, ends, values, first = {}, {}, {}, 1
  while items[first] and items[first].kind == "(" do first = first + 1 end
  -- C skips to the next byte with which a match can begin, if that is quick.
  local lead = not anchored and items[first] and items[first].anywhere
  if lead and #subject * #lead > 2 * STRING_BYTES then lead = nil end

  -- Returns a captured string, or the position that "()" has captured.
  local function capture(number)
    if not ends[number] then return starts[number] end
    return sub(subject, starts[number], ends[number])
  end

  -- Matches the items from `index` on at `at`, and returns the position after them, or nil.
  local function rest(index, at)
    local item = items[index]
    if not item then return at end
    local kind = item.kind
    if kind == "(" or kind == "()" then
      starts[item.capture] = at
    elseif kind == ")" then
      ends[item.capture] = at - 1
    elseif kind == "again" then
      local value = capture(item.capture)
      if type(value) ~= "string" then return nil end
      if sub(subject, at, at + #value - 1) ~= value then return nil end
      at = at + #value
    elseif kind == "-" then
      repeat
        local after = rest(index + 1, at)
        if after then return after end
        at = at + 1
      until not find(subject, item.one, at - 1)
      return nil
    elseif item.all then
      local _, last = find(subject, item.all, at)
      for from = last + 1, kind == "+" and at + 1 or at, -1 do
        local after = rest(index + 1, from)
        if after then return after end
      end
      return nil
    else
      local _, last = find(subject, item.one, at)
      if not last then return nil end
      at = last + 1
    end
    return rest(index + 1, at)
  end

  return function(from)
    local at, last = from, anchored and from or #subject + 1
    while at <= last do
      if lead then
        local found = find(subject, lead, at)
        if not found then return nil end
        at = found
      end
      local after = rest(1, at)
      if after then
        for number = 1, captures do values[number] = capture(number) end
        return at, after - 1, unpack(values, 1, captures)
      end
      at = at + 1
    end
    return nil
  end, anchored
end

local function start_of(subject, from)
  from = from == nil and 1 or tonumber(from) or error("bad argument #3 (number expected)")
  from = math.modf(from)
  return math.max(1, math.min(from < 0 and #subject + from + 1 or from, #subject + 1))
end

-- Turns the results of a search into its captures, or into the whole match if it has none.
local function captured(subject, first, last, ...)
  if not first then return nil end
  if ... then return ... end
  return sub(subject, first, last)
end

local patterns = {}

function patterns.find(subject, pattern, from, plain)
  subject, pattern = text(subject, 1, "find"), text(pattern, 2, "find")
  if plain or not find(pattern, "[$^*+?.([%%%-]") then
    local steps = #subject * (1 + #pattern / 64)
    if steps > 2 * STRING_BYTES then guard.stop("the strings are too long for string.find") end
    return find(subject, pattern, from, true)
  end
  local subject, pattern, cheap = prepare("find", subject, pattern, true)
  if cheap then return find(subject, pattern, from) end
  return searcher(subject, pattern, true)(start_of(subject, from))
end

function patterns.match(subject, pattern, from)
  local subject, pattern, cheap = prepare("match", subject, pattern, true)
  if cheap then return match(subject, pattern, from) end
  return captured(subject, searcher(subject, pattern, true)(start_of(subject, from)))
end

function patterns.gmatch(subject, pattern)
  local subject, pattern, cheap = prepare("gmatch", subject, pattern, false)
  if cheap then return gmatch(subject, pattern) end
  local search, from = searcher(subject, pattern, false), 1
  local function advance(first, last, ...)
    if not first then return end
    from = math.max(last, first) + 1
    return captured(subject, first, last, ...)
  end
  return function() return advance(search(from)) end
end

-- Returns what gsub puts in the place of the match `whole`, whose captures follow.
local function replacement(with, whole, ...)
  local kind, value = type(with), nil
  if kind == "function" then
    value = with(...)
  elseif kind == "table" then
    value = with[(...)]
  else
    local captures = { [0] = whole, ... }
    value = gsub(with, "%%(.?)", function(char)
      if not find(char, "%d") then return char == "" and "\0" or char end
      return captures[tonumber(char)] or error("invalid capture index")
    end)
  end
  kind = type(value)
  if value and kind ~= "string" and kind ~= "number" then
    error(("invalid replacement value (a %s)"):format(kind))
  end
  return value or whole
end

function patterns.gsub(subject, pattern, with, most)
  local subject, pattern, cheap = prepare("gsub", subject, pattern, true)
  if type(with) ~= "function" and type(with) ~= "table" then
    with = text(with, 3, "gsub")
    if #with > STRING_BYTES then guard.too_long("string.gsub", STRING_BYTES) end
    cheap = cheap and (#subject + 1) * #with <= STEPS
  end
  if cheap then return gsub(subject, pattern, with, most) end
  most = most == nil and math.huge or tonumber(most) or error("bad argument #4 (number expected)")
  local search, anchored = searcher(subject, pattern, true)
  local pieces, copied, from, count = {}, 0, 1, 0
  local function replace(first, last, ...)
    if not first then return false end
    local whole = sub(subject, first, last)
    pieces[#pieces + 1] = sub(subject, copied + 1, first - 1)
    pieces[#pieces + 1] = replacement(with, whole, captured(subject, first, last, ...))
    copied, from, count = last, math.max(last, first) + 1, count + 1
    return not anchored
  end
  while count + 1 <= most and replace(search(from)) do end
  return concat(pieces) .. sub(subject, copied + 1), count
end

return patterns

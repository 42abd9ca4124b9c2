-- Offers table.sort in a form that can pause.
--
-- The sort is not stable, so scripts can tell algorithms apart. This is the quicksort of Lua 5.1,
-- with the median of three as its pivot, and makes the same comparisons in the same order.

local _, guard = ...
local sort, getmetatable = table.sort, getmetatable

local SHORT = 64 -- C sorts a list of at most this length.

local function less(a, b) return a < b end

local function quicksort(list, low, high, before)
  while low < high do
    if before(list[high], list[low]) then list[low], list[high] = list[high], list[low] end
    if high - low == 1 then return end
    local up = (low + high - (low + high) % 2) / 2
    if before(list[up], list[low]) then
      list[up], list[low] = list[low], list[up]
    elseif before(list[high], list[up]) then
      list[up], list[high] = list[high], list[up]
    end
    if high - low == 2 then return end
    local pivot, down = list[up], high - 1
    list[up], list[down] = list[down], pivot
    up = low
    repeat
      repeat
        if guard.due then guard.pause() end
        up = up + 1
        local goes_on = before(list[up], pivot)
        if goes_on and up > high then error("invalid order function for sorting") end
      until not goes_on
      repeat
        if guard.due then guard.pause() end
        down = down - 1
        local goes_on = before(pivot, list[down])
        if goes_on and down < low then error("invalid order function for sorting") end
      until not goes_on
      if down >= up then list[up], list[down] = list[down], list[up] end
    until down < up
    list[up], list[high - 1] = list[high - 1], list[up]
    if up - low < high - up then -- The recursion takes the smaller part, which bounds its depth.
      quicksort(list, low, up - 1, before)
      low = up + 1
    else
      quicksort(list, up + 1, high, before)
      high = up - 1
    end
  end
end

return function(list, before)
  if before == nil then
    before = less
  elseif type(before) ~= "function" then
    error(("bad argument #2 to 'sort' (function expected, got %s)"):format(type(before)))
  end
  if type(list) == "table" and #list > SHORT and getmetatable(list) == nil then
    quicksort(list, 1, #list, before)
  else -- C gets a Lua function to compare with, so that the hook runs.
    sort(list, function(a, b) return before(a, b) end)
  end
end

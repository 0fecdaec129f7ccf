-- Lists the names of a request's cookies and query parameters for routes. See `tidegate_proto::tokens::NAMES`.

local function plain(name)
  local decoded = name:gsub("%%(%x%x)", function(hex) return string.char(tonumber(hex, 16)) end)
  local cleaned = decoded:match("^[^%[]*"):gsub("[^%w-]", "_")
  return cleaned:lower()
end

local function list(text, pattern)
  local names = {}
  for name in text:gmatch(pattern) do
    names[#names + 1] = plain(name)
  end
  table.sort(names)
  return ";" .. table.concat(names, ";") .. ";"
end

function envoy_on_request(request)
  local headers = request:headers()
  local cookies = ";" .. (headers:get("cookie") or "")
  local query = "&" .. ((headers:get(":path") or ""):match("%?(.*)") or "")
  local metadata = request:streamInfo():dynamicMetadata()
  metadata:set("tidegate.names", "cookie", list(cookies, "[;,%s]([^;,%s=]+)%s*="))
  metadata:set("tidegate.names", "query", list(query, "[&;]([^&;=]+)"))
  request:clearRouteCache()
end

-- Returns the response's headers, or nil if there is no such cluster.
local function call(request, cluster, timeout_ms)
  local head = { [":method"] = "GET", [":path"] = "/", [":authority"] = "check" }
  local has_cluster, response = pcall(request.httpCall, request, cluster, head, "", timeout_ms)
  return has_cluster and response or nil
end

-- Scripts cannot read a cluster's health. But a request to a check's cluster is refused at once: by its circuit breaker
-- if a host is healthy, and otherwise for lack of hosts. So nothing is ever sent.
local function check_result(request, id)
  local response = call(request, "tidegate_check_" .. id, 1000)
  return response and (response["x-envoy-overloaded"] and "1" or "0")
end

local function backend_results(request)
  local results = {}
  for _, check in ipairs(request:metadata():get("checks") or {}) do
    local id = check:match("^%x+")
    local result = check_result(request, id)
    if result then
      table.insert(results, id .. "=" .. result)
    end
  end
  return table.concat(results, ",")
end

-- Each attempt goes to the next server, and has longer than the bootstrap's connect timeout.
local ATTEMPTS = 3
local ATTEMPT_MS = 1200

-- The count outlasts a caller that hangs up, which ends its script. Each worker thread has its own.
local servers = { failures = 0, tried_at = 0 }

local function try_servers(request)
  repeat
    local response = call(request, "ADS_CLUSTER", ATTEMPT_MS)
    -- Only Envoy itself responds with 5xx.
    local has_failed = response and tonumber(response[":status"]) >= 500
    servers.failures = has_failed and servers.failures + 1 or 0
  until not has_failed or servers.failures >= ATTEMPTS
end

local function is_isolated(request, ids)
  for id in ids:gmatch("%x+") do
    if check_result(request, id) ~= "0" then
      servers.failures = 0
      return false
    end
  end
  -- At most once a second, so that callers cannot add load to the servers.
  if servers.tried_at ~= os.time() then
    servers.tried_at = os.time()
    try_servers(request)
  end
  return servers.failures >= ATTEMPTS
end

function envoy_on_request(request)
  local stream = request:streamInfo()
  local route = stream:routeName()
  if route:find("^RECYCLING_ROUTE_PREFIX") then
    stream:drainConnectionUponCompletion()
  end
  if route:find("!health$") then
    local ids = request:metadata():get("check_ids")
    if ids and is_isolated(request, ids) then
      request:respond({ [":status"] = "503", ["cache-control"] = "no-store" }, "ISOLATED\n")
    end
  end
  if route:find("!backends$") then
    local results = backend_results(request)
    request:respond({ [":status"] = "200", ["cache-control"] = "no-store", ["x-tidegate-backends"] = results }, "")
  end
end

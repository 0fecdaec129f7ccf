-- Applies the CORS table of a virtual host. See `cors.rs` for the table, and `edge-proxy/src/model/cors.rs` for the
-- same rules in Rust.

local NAMESPACE = "tidegate.cors"

local function starts_with(text, start)
  return text:sub(1, #start) == start
end

local function contains(list, wanted)
  for _, item in ipairs(list) do
    if item == wanted then
      return true
    end
  end
  return false
end

local function first_value(query, wanted)
  for parameter in query:gmatch("[^&]+") do
    local name, value = parameter:match("^([^=]*)=?(.*)$")
    if name == wanted then
      return value
    end
  end
end

local function has_url(rule, headers)
  local path, query = (headers:get(":path") or ""):match("^([^?]*)%??(.*)$")
  for _, parameter in ipairs(rule.query) do
    if first_value(query, parameter.name) ~= parameter.value then
      return false
    end
  end
  for _, prefix in ipairs(rule.prefixes) do
    if starts_with(path, prefix) then
      return true
    end
  end
  return contains(rule.paths, path)
end

local function has_header(headers, header)
  for index = 0, headers:getNumValues(header.name) - 1 do
    if headers:getAtIndex(header.name, index) == header.value then
      return true
    end
  end
  return false
end

-- `announced` has the names of the headers that count as matching, whatever their value.
local function matches(rule, headers, method, announced)
  for _, header in ipairs(rule.headers) do
    if not contains(announced, header.name) and not has_header(headers, header) then
      return false
    end
  end
  return (#rule.methods == 0 or contains(rule.methods, method)) and has_url(rule, headers)
end

local function find(rules, predicate)
  for _, rule in ipairs(rules) do
    if predicate(rule) then
      return rule
    end
  end
end

-- The rule of the request that a preflight asks about.
local function announced_rule(rules, headers, method)
  local announced = {}
  for name in (headers:get("access-control-request-headers") or ""):lower():gmatch("[^, \t]+") do
    table.insert(announced, name)
  end
  return find(rules, function(rule) return matches(rule, headers, method, announced) end)
    or find(rules, function(rule) return rule.policy and has_url(rule, headers) end)
end

local function is_allowed(policy, origin)
  if origin == "" or origin:find(",", 1, true) then
    return false
  end
  for _, allowed in ipairs(policy.origins) do
    if allowed == "*" or allowed == origin then
      return true
    end
    local before, after = allowed:match("^(.+)%*(.+)$")
    if before and starts_with(origin, before) and origin:sub(-#after) == after then
      if origin:sub(#before + 1, -#after - 1):find("^[%w._-]+$") then
        return true
      end
    end
  end
  return false
end

-- The response headers that give `origin` access. Those with an empty value are not sent.
local function grant(policy, origin)
  return {
    ["access-control-allow-origin"] = origin,
    ["access-control-allow-credentials"] = policy.credentials and "true" or "",
    ["access-control-expose-headers"] = policy.expose,
  }
end

local function preflight_grant(policy, origin, headers)
  local function listed_or_requested(listed, name)
    return listed == "*" and (headers:get(name) or "") or listed
  end
  local granted = grant(policy, origin)
  granted["access-control-allow-methods"] = listed_or_requested(policy.methods, "access-control-request-method")
  granted["access-control-allow-headers"] = listed_or_requested(policy.headers, "access-control-request-headers")
  granted["access-control-max-age"] = policy.max_age
  return granted
end

function envoy_on_request(request)
  local rules = request:filterContext():get("rules") or {}
  local headers = request:headers()
  local method = headers:get(":method")
  local origin = headers:get("origin") or ""
  local requested_method = headers:get("access-control-request-method") or ""
  local is_preflight = method == "OPTIONS" and origin ~= "" and requested_method ~= ""

  local own = find(rules, function(rule) return matches(rule, headers, method, {}) end)
  local deciding = own
  if is_preflight then
    deciding = announced_rule(rules, headers, requested_method)
  end
  local policy = deciding and deciding.policy
  if not policy and not (own and own.policy) then
    return
  end

  local granted = {}
  if policy and is_allowed(policy, origin) then
    granted = is_preflight and preflight_grant(policy, origin, headers) or grant(policy, origin)
  end
  granted["vary"] = "Origin"
  local metadata = request:streamInfo():dynamicMetadata()
  metadata:set(NAMESPACE, "headers", granted)
  if is_preflight then
    metadata:set(NAMESPACE, "preflight", true)
    request:clearRouteCache()
  end
end

function envoy_on_response(response)
  local decision = response:streamInfo():dynamicMetadata():get(NAMESPACE)
  if not decision then
    return
  end
  local headers = response:headers()
  -- The policy alone decides, so a backend cannot give access to another origin.
  headers:remove("access-control-allow-origin")
  headers:remove("access-control-allow-credentials")
  headers:remove("access-control-expose-headers")
  for name, value in pairs(decision.headers) do
    if value ~= "" then
      headers:add(name, value)
    end
  end
end

-- A page that follows the query `top`. The node streams each new result; the app needs no code for
-- that.
local PAGE = [[
<!doctype html>
<meta name="viewport" content="width=device-width">
<title>Leaderboard</title>
<body style="font: 1.2rem/1.6 system-ui; max-width: 24rem; margin: 2rem auto">
<h1>Leaderboard</h1>
<ol></ol>
<script>
  const item = row => Object.assign(document.createElement("li"), { textContent: `${row.player}: ${row.score}` });
  new EventSource("/v1/query/top?n=10&live").onmessage = event =>
    document.querySelector("ol").replaceChildren(...JSON.parse(event.data).map(item));
</script>
]]

local function page() return 200, PAGE, { ["content-type"] = "text/html; charset=utf-8" } end

return { routes = { ["GET /"] = { access = "public", handler = page } } }

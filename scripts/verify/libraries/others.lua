-- Jobs for the libraries that Debian lacks, in the form that compare.lua describes. The tested
-- versions are in README.md.
return {
  {
    module = "bint",
    reset = true,
    data = [[{ balance = "123456789012345678901234567890" }]],
    body = [[
      local Big = lib(256)
      data.balance = tostring(Big(data.balance) * 1005 // 1000)
      return Big.ipow(2, 200):tobase(36), tostring(lib(512)(data.balance) % 97)]],
  },
  {
    module = "classic",
    top = [[
      local Shape = lib:extend()
      function Shape:new(size) self.size = size end
      local Box = Shape:extend()
      function Box:area() return self.size.width * self.size.height end]],
    data = [[{ width = 2, height = 3 }]],
    body = [[
      return Box(data):area(), Box(data):is(Shape), tostring(Box(data))]],
  },
  {
    module = "date",
    reset = true,
    data = [[{ text = "Feb 28 2024 23:30:00 GMT", due = { daynum = 738944, dayfrc = 0 } }]],
    body = [[
      local valid, day = pcall(lib, data.text)
      data.text = day:addminutes(30):fmt "${iso}"
      return valid, day == data.due, day:getisoweeknumber(), tostring(lib "May 1 2024 8:00:00.5")]],
  },
  {
    module = "ftcsv",
    data = [[{ { name = 'a,"b"', n = 1 }, { name = "c", n = 2.5 } }]],
    body = [[
      local text = lib.encode(data, ",")
      return text, lib.parse(text, ",", { loadFromString = true })]],
  },
  {
    module = "fun",
    data = [[{ list = { 3, 1, 4 }, map = { a = 1, b = 2 } }]],
    body = [[
      data.squares = lib.iter(data.list):map(function(n) return n * n end):totable()
      return lib.iter(data.map):map(function(_, n) return n end):sum(),
        lib.zip(lib.range(3), data.list):tomap()]],
  },
  {
    module = "json",
    data = [[{ list = { 1, 2.5, { a = "\n" }, {} } }]],
    body = [[
      data.read = lib.decode '{"a":[1,{"b":"\\u00e9"}]}'
      return lib.encode(data.list), lib.encode(data.read)]],
  },
  {
    module = "LibDeflate",
    data = [[{ text = ("the same words again, "):rep(40) }]],
    body = [[
      data.packed = lib:CompressZlib(data.text)
      return lib:DecompressZlib(data.packed) == data.text]],
  },
  {
    module = "lulpeg",
    reset = true,
    data = [[{ sum = "1+20+300", nested = "(a(b c)d)" }]],
    body = [[
      local number = lib.R "09" ^ 1 / tonumber
      local terms = lib.Ct(number * ("+" * number) ^ 0)
      data.terms = terms:match(data.sum)
      return lib.re.match(data.nested, "list <- {| '(' ({%a} / ' ' / list)* ')' |}"),
        lib.re.gsub(data.sum, "[0-9]+", "n")]],
  },
  {
    module = "lume",
    data = [[{ list = { 3, 1, 2 }, user = { name = "Ann" } }]],
    body = [[
      lib.remove(data.list, 1)
      lib.push(data.list, 7, 5)
      return lib.sort(data.list), lib.format("Hi {name}", data.user),
        lib.deserialize(lib.serialize(data))]],
  },
  {
    module = "lunajson",
    reset = true,
    data = [[{ list = { 1, 2.5, { a = "\n" } } }]],
    body = [[
      data.read = lib.decode '{"a":[1,{"b":"\\u00e9"}]}'
      return lib.encode(data.list), lib.encode(data.read)]],
  },
  {
    module = "lustache",
    reset = true,
    data = [[{ name = "<Ann>", items = { { n = 1 }, { n = 2 } }, none = {} }]],
    body = [[
      local template = "{{name}}: {{#items}}{{>item}}{{/items}}{{^none}}end{{/none}}"
      return lib:render(template, data, { item = "[{{n}}]" })]],
  },
  {
    module = "md5",
    data = [[{ text = "message" }]],
    body = [[
      return lib.sumhexa(data.text)]],
  },
  {
    module = "middleclass",
    top = [[
      local Account = lib "Account"
      function Account:initialize(fields) self.balance = fields.balance end
      local Savings = lib("Savings", Account)
      function Savings:deposit(n) self.balance = self.balance + n end]],
    data = [[{ account = { balance = 5 } }]],
    body = [[
      local account = Savings(data.account)
      account:deposit(2)
      data.account = copy and copy(account) or { balance = account.balance }
      return account:isInstanceOf(Account), tostring(account)]],
  },
  {
    module = "net.url",
    data = [[{ url = "http://example.com:80/a/../b?x=1", query = { q = "a b", page = 2 } }]],
    body = [[
      local url = lib.parse(data.url):normalize()
      return tostring(url), tostring(url:resolve "c/d"), lib.buildQuery(data.query)]],
  },
  {
    module = "semver",
    data = [[{ installed = { major = 1, minor = 2, patch = 3 } }]],
    body = [[
      local version = lib "1.2.3"
      data.next = tostring(version:nextMinor())
      return version == data.installed, lib "1.2.3-rc.1" < data.installed, version ^ lib "1.4.0"]],
  },
  {
    module = "serpent",
    data = [[{ 1, 2, user = { name = "a", tags = { "x" } } }]],
    body = [[
      local _, shared = lib.load(lib.dump { data.user, data.user, data.user.tags })
      return lib.block(data, { comment = false }), shared, shared[1] == shared[2] ]],
  },
  {
    module = "sha2",
    reset = true,
    data = [[{ text = "message", key = "secret" }]],
    body = [[
      return lib.sha512(data.text), lib.sha3_256(data.text), lib.blake3(data.text),
        lib.hmac(lib.sha1, data.key, data.text)]],
  },
  {
    module = "statemachine",
    data = [[{ initial = "new", events = { { name = "pay", from = { "new" }, to = "paid" } } }]],
    body = [[
      local order = lib.create(data)
      local first, second = order:pay(), order:pay()
      data.initial = order.current
      return first, second]],
  },
  {
    module = "tableshape",
    top = [[
      local types = lib.types
      local id = types.string / tonumber
      local user = types.shape { id = id, tags = types.array_of(types.string) }]],
    data = [[{ good = { id = "7", tags = { "a" } }, bad = { id = "7", tags = { 1 } } }]],
    body = [[
      return user:transform(data.good), user(data.bad)]],
  },
  {
    module = "tinyyaml",
    data = [[{ text = "name: shop\nports:\n  - 80\n  - 443\nlimits: { cpu: 0.5 }\n" }]],
    body = [[
      return lib.parse(data.text)]],
  },
}

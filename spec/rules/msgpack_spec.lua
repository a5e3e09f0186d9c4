-- The msgpack reader gets hostile bytes, so it must not allocate memory.
describe("the msgpack reader", function()
  it("references no allocator", function()
    local build = os.getenv "MOONCLAVE_BUILD" or "build"
    local pipe = assert(io.popen("nm -u '" .. build .. "/base/msgpack/read.o'"))
    local symbols = pipe:read("a"):gsub("__[au][sb][%w_]+", "") -- a sanitizer's own
    pipe:close()
    assert.matches("error_set", symbols, 1, true)
    for _, name in ipairs { "alloc", "memory_", "buffer_", "msgpack" } do
      assert.is_nil(symbols:find(name, 1, true), name)
    end
  end)
end)

-- Runs the specs of the HTTP parser again, with llhttp. Debian 12 has llhttp only as C source,
-- which `scripts/deps --all` unpacks. The variable LLHTTP names the folder of another release
-- instead: one with include/ and src/.
local shell = require "support.shell"

describe("a build against llhttp #extra", function()
  it("passes the specs of requests and responses", function()
    local other, debian = os.getenv "LLHTTP", "build/unpacked/usr/share"
    local include = other and other .. "/include" or debian .. "/include/llhttp"
    local source = other and other .. "/src" or debian .. "/llhttp"
    if shell.run("test -f '%s/llhttp.c'", source) ~= 0 then
      return pending "the source of llhttp is not here"
    end
    local folder <close> = shell.folder()
    local modules = folder.path .. "/spec/native"
    shell.must(
      "mkdir -p '%s' && cp '%s/spec/native/base.so' '%s'",
      modules,
      shell.build,
      modules
    )
    -- llhttp 9 has only the strict mode of llhttp 8. The linker prefers this parser.c to the one in
    -- the archive.
    shell.must(
      [[unset LD_PRELOAD; $(scripts/needs --cc) -std=c23 -shared -fPIC -D_GNU_SOURCE \
      -DMOONCLAVE_LLHTTP -DLLHTTP_STRICT_MODE=1 -Isrc \
      -I'%s' -o '%s/http.so' src/node/protocol/http/parser.c '%s'/*.c '%s/native/http.o' '%s/libmoonclave.a' \
      $(pkg-config --libs simdjson openssl zlib) -lstdc++ -lm]],
      include,
      modules,
      source,
      shell.build,
      shell.build
    )
    local text = shell.must(
      "MOONCLAVE_BUILD='%s' LUA_CPATH=';;' busted --lua=lua5.4 %s",
      folder.path,
      "spec/unit/node/protocol/http/request_spec.lua spec/unit/node/protocol/http/response_spec.lua"
    )
    assert.is_true(tonumber(text:match "(%d+) successes / 0 failures / 0 errors") > 70, text)
  end)
end)

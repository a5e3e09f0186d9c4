-- A build has the stack protector, fortified calls and full RELRO, unless its flags say otherwise.
local cluster = require "support.cluster"
local shell = require "support.shell"

-- Returns the protections of a program or a module as words.
local function protections(path)
  local text = shell.must("readelf --wide --dynamic --segments --dyn-syms '%s'", path)
  local found = {}
  if text:find "__stack_chk_fail" then table.insert(found, "protector") end
  if text:find "printf_chk" then table.insert(found, "fortified") end
  if text:find "GNU_RELRO" and text:find "BIND_NOW" then table.insert(found, "relro") end
  return table.concat(found, " ")
end

describe("hardening #plain", function()
  it("protects the program and its modules", function()
    assert.equal("protector fortified relro", protections(cluster.program))
    local module = assert(package.searchpath("moonclave.fsmcore", package.cpath))
    assert.equal("protector fortified relro", protections(module))
  end)

  it("clears all of a union whose initialiser names a short member", function()
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/main.c",
      [[
struct value { int type; union { char flag; long numbers[3]; }; };
static void assign(struct value *value) { *value = (struct value){.type = 1, .flag = 1}; }
static void (*volatile call)(struct value *) = assign;
int main(void)
{
    struct value value = {.numbers = {-1, -1, -1}};
    call(&value);
    return value.numbers[1] != 0;
}
]]
    )
    local make = [[env -i PATH="$PATH" F='%s' make -s main --eval '%s']]
    shell.must(
      make,
      folder.path,
      'main: ; $(CC) $(CFLAGS) -o "$F/main" "$F/main.c" && "$F/main"'
    )
  end)

  -- The program prints the level of its fortified calls. It is compiled like a file of the server.
  local SOURCE = [[
#include <stdio.h>
#ifndef _FORTIFY_SOURCE
#define _FORTIFY_SOURCE 0
#endif
int main(int count, char **words)
{
    char text[64];
    snprintf(text, (size_t)count * 8, "%d %s", _FORTIFY_SOURCE, words[0]);
    return puts(text) < 0;
}
]]

  for _, case in ipairs {
    { "CFLAGS=", "protector fortified relro", 2 },
    { "CFLAGS='-O2 -fPIC'", "protector fortified relro", 2 }, -- as from LuaRocks
    { "RELEASE=1 CFLAGS=", "protector fortified relro", 2 }, -- as for the .deb
    { "CC=clang-22", "protector fortified relro", 2, tag = " #extra" },
    { "OPTIMIZE=-O0", "protector relro", 0 },
    { "SANITIZE=1", "protector relro", 0 },
    { "CFLAGS=-D_FORTIFY_SOURCE=3", "protector fortified relro", 3 },
    { "CPPFLAGS=-D_FORTIFY_SOURCE=3", "protector fortified relro", 3 },
    { "CFLAGS=-Wp,-D_FORTIFY_SOURCE=1", "protector fortified relro", 1 },
    { "CFLAGS=-U_FORTIFY_SOURCE", "protector relro", 0 },
    { "CC=@/fortifying-cc", "protector fortified relro", 1 },
    { "CFLAGS=-fno-stack-protector", "fortified relro", 2 },
    { "LDFLAGS=-Wl,-z,lazy", "protector fortified", 2 },
  } do
    local flags, expected, level = table.unpack(case)
    it(
      ("gives %s without a warning for %s%s"):format(expected, flags, case.tag or ""),
      function()
        local folder = shell.must("mktemp -d"):gsub("\n", "")
        finally(function() shell.must("rm -r '%s'", folder) end)
        shell.write(folder .. "/main.c", SOURCE)
        shell.write(
          folder .. "/main.mk",
          "main: $(BUILD)/node/server/main.o; $(CC) $(LDFLAGS) -o $(BUILD)/main $(BUILD)/main.o\n"
            .. "$(BUILD)/node/server/main.o: ; cd $(BUILD) && $(CC) $(CFLAGS) -Werror -c main.c\n"
        )
        shell.write(
          folder .. "/fortifying-cc",
          '#!/bin/sh\nexec cc -U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=1 "$@"\n'
        )
        shell.must("chmod +x '%s/fortifying-cc'", folder)

        local make = 'env -i PATH="$PATH" make -s -f Makefile -f @/main.mk BUILD=@ main '
          .. flags
        shell.must("%s", (make:gsub("@", folder)))
        assert.equal(expected, protections(folder .. "/main"))
        assert.equal(level, tonumber(shell.must("'%s/main'", folder):match "^%d"))
      end
    )
  end
end)

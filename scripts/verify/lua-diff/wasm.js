// wasm.js WHERE PROGRAMS: side.lua in wasmoon's Lua, which cannot load the sandbox.
const fs = require("fs"), factory = new (require("wasmoon").LuaFactory)();
const [where, programs] = process.argv.slice(2);
(async () => {
  for (const name of ["generate", "kinds", "side"])
    await factory.mountFile(`scripts/verify/lua-diff/${name}.lua`, fs.readFileSync(`${__dirname}/${name}.lua`));
  if (isNaN(programs)) await factory.mountFile(programs, fs.readFileSync(programs));
  const lua = await factory.createEngine();
  lua.global.set("emit", (text) => fs.writeFileSync(1, text));
  lua.doStringSync(`package.path = "scripts/verify/?.lua" io.write = emit
    return loadfile "scripts/verify/lua-diff/side.lua"("${where}", [[${programs}]])`);
})();

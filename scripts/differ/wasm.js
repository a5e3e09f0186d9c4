// wasm.js COUNT: side.lua in wasmoon's Lua, without the sandbox.
const read = (name) => require("fs").readFileSync(`${__dirname}/${name}.lua`, "utf8");
new (require("wasmoon").LuaFactory)().createEngine().then((lua) => lua.doStringSync(`
  package.preload["differ.generate"] = function() ${read("generate")} end
  return (function(...) ${read("side")} end)("bare", ${Number(process.argv[2])})`));

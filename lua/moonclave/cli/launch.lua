-- Starts a command in the Lua state that src/replicated/vm/library.c has made for it. Returns the
-- exit status and a text.
-- luacheck: globals arg
local program, module, options, read, commit = ...

arg = { [0] = program }
package.preload["moonclave.library"] = function() return { read = read, commit = commit } end

return require(module).main(options)

-- Makes this module of fsm.lua and api.lua (meta/pure.lua) available to specs, sim.lua, the REPL
-- and other programs.
return require "moonclave.fsmcore".pure["moonclave.base64"]

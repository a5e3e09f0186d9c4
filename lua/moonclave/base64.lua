-- The module of fsm.lua and api.lua (meta/pure.lua), for specs, sim.lua, the prompt and other
-- programs.
return require "moonclave.fsm".pure["moonclave.base64"]

-- The time zones of this machine, for specs, sim.lua and other Lua programs. In an app's bundle,
-- src/replicated/vm/bundle.c replaces this file by the source that is loaded here.
return assert(load(require "moonclave.node.tzdata".source(), "=tzdata"))()

-- Makes the os.date and os.time of fsm.lua and api.lua (src/replicated/vm/dates.h) available to the
-- commands, and to moonclave.timezones in specs and other programs.
return require "moonclave.fsmcore".pure["moonclave.dates"]

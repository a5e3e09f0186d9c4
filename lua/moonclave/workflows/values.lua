-- Workflows store their values in the same form as the runner stores those of calls.
return require "moonclave.runner.values"

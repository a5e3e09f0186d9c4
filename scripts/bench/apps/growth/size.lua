-- How much the app has besides the measured functions. growth.lua replaces this file in its copies.
-- A resource is an SQL table with four declared functions and four routes.
return { resources = 0, tables = 0, modules = 0, has_workflows = true }

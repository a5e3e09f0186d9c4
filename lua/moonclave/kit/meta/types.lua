---@meta
-- luacheck: ignore 212 241
--[[
## Types

The module `moonclave.types` builds [types](state.md#types) in `fsm.lua`, `api.lua` and tests. Its
functions return plain tables, and leave their arguments unchanged.

    local types = require "moonclave.types"
]]

---A type is a name such as "string" or "integer?", a table of fields and their types, or a table
---with options.
---
---The `columns` of an SQL table are a valid record, but a column has no `min`, `max` or `one_of`.
---@alias moonclave.type string|moonclave.type_options|table<string, any>

---A type with options, for example `{ type = "integer", default = 10, min = 1, max = 100 }`.
---@class moonclave.type_options
---@field type string One of any, boolean, bytes, integer, list, map, number, record and string. A
---  `?` at the end makes the value optional.
---@field default? any The value to use in place of an omitted value or null.
---@field min? number The lowest number, or the lowest count of characters, bytes or items.
---@field max? number The highest number, or the highest count of characters, bytes or items.
---@field one_of? (string|integer)[] The allowed values of a string or an integer.
---@field items? moonclave.type The type of the items of a list or a map. The default is "any".
---@field fields? table<string, moonclave.type> The fields of a record.
---@field patch? boolean If true, the record is a [patch](state.md#types).

---@class moonclave.types
local types = {}

---Returns the type of a list, as in `types.list("string", { max = 50 })`.
---@param items moonclave.type The type of each item.
---@param options? { min?: integer, max?: integer, default?: table, renamed_from?: string|string[] }
---  The bounds count the items. `renamed_from` is for [columns](sql.md#documents-and-large-rows).
---@return moonclave.type_options
function types.list(items, options) end

---Returns the type of a table whose keys are any strings, and whose values have one type.
---@param items moonclave.type The type of each value.
---@param options? { min?: integer, max?: integer, default?: table, renamed_from?: string|string[] }
---  The bounds count the keys. `renamed_from` is for [columns](sql.md#documents-and-large-rows).
---@return moonclave.type_options
function types.map(items, options) end

---Returns the type of a record with options, as in `types.record(ADDRESS, { default = {} })`.
---@param fields table<string, moonclave.type> The fields of the record.
---@param options? { default?: table } The value to use if the record is omitted.
---@return moonclave.type_options
function types.record(fields, options) end

---Returns a type that also allows the value to be omitted, as a `?` does.
---@param type moonclave.type
---@return moonclave.type_options
function types.optional(type) end

---Returns the type of a [patch](state.md#types): a record in which every field may be omitted,
---and in which null clears an optional field.
---
---A patch has the form that `ctx.sql.update` takes. No defaults are added. For a field with `?`,
---null reaches your function as `null`, and for other fields it is an error. A record within a
---patch is not a patch itself, so it must be complete.
---@param record table A record, such as the `columns` of an SQL table.
---@return moonclave.type_options
function types.patch(record) end

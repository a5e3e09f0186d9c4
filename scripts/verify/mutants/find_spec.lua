-- find_spec(title) returns the path of the spec file that has a test whose title begins with this
-- text. It returns nil and a message unless there is exactly one such test.
return function(title)
  local quoted = ("'\"%s'"):format((title:gsub("'", "'\\''")))
  local pipe = assert(io.popen("grep -roF --include='*_spec.lua' " .. quoted .. " spec"))
  local paths = {}
  for line in pipe:lines() do
    paths[#paths + 1] = line:match "^[^:]+"
  end
  pipe:close()
  if #paths == 1 then return paths[1] end
  return nil, ("%d tests have a title that begins with: %s"):format(#paths, title)
end

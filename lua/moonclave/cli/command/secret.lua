return {
  summary = "make a secret for a cluster",
  usage = "> FILE",
  help = [[
Prints a new cluster secret, which is 32 random bytes as one line of text. If you redirect the
output to a file, that file is made readable only by its owner. Copy the file to each machine, and
start all nodes with it. The nodes then encrypt their traffic, and require the secret or a token
from everybody who connects.

  moonclave secret > cluster.secret
  moonclave start --config n1.lua --secret-file cluster.secret
  moonclave status --addr 10.0.0.1:5001 --secret-file cluster.secret

To change the secret of a running cluster, add the new one as the last line of each machine's file.
When all nodes have it, move it to the first line on each machine. Then remove the old line. Nodes
notice each change within seconds.
]],
  topic = "security",
  run = function() return nil, require "moonclave.secret".make() end,
}

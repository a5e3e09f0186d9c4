return {
  summary = "make a secret for a cluster",
  usage = "> FILE",
  help = [[
Prints a new secret: 32 random bytes as one line of text. The file it is written to can be read by its owner only. Copy
it to each machine and start all nodes with it. They encrypt their traffic, and reject nodes, commands and clients
without the secret.

  moonclave secret > cluster.secret
  moonclave start examples/kv --secret-file cluster.secret --addr 10.0.0.1:5001
  moonclave status --addr 10.0.0.1:5001 --secret-file cluster.secret

To change the secret of a running cluster, add the new one as the last line of each machine's file. When all nodes have
it, move it to the first line on each machine. Then remove the old line. Nodes notice each change within seconds.
]],
  run = function() return nil, require "moonclave.secret".make() end,
}

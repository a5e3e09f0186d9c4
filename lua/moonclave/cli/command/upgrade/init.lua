return {
  summary = "check and finalize an upgrade of Moonclave",
  help = [[
To move a cluster to a new release of Moonclave, first run `upgrade check` with the new program.
Then restart the nodes with the new program, one at a time, and finally run `upgrade finalize`.
`moonclave help upgrades` describes each step. To change only your app, use `moonclave deploy`.

  moonclave upgrade check --addr 127.0.0.1:5002
]],
}

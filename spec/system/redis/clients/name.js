// A fake name server that has one name for all nodes. A client of that name tries their addresses in order.
const dns = require("node:dns");
const net = require("node:net");

net.setDefaultAutoSelectFamily(true); // the default since Node.js 20

// Returns the name. Its addresses begin with that of node number `first`, counted from 0.
module.exports = (first) => {
  const addresses = [0, 1, 2].map((i) => ({ address: `127.0.0.${((first + i) % 3) + 1}`, family: 4 }));
  dns.lookup = (_name, _options, callback) => process.nextTick(callback, null, addresses);
  dns.promises.lookup = async () => addresses[0]; // node-redis 6 asks whether the address is private
  return "nodes.test";
};

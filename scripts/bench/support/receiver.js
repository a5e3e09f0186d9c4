// The HTTPS service of services.lua. It prints a dot for each request. The path /N delays the responses until N
// requests are waiting, or for five seconds.
const fs = require("fs");
const https = require("https");

const waiting = [];
let timer;

function respond() {
  for (const response of waiting.splice(0)) response.end("ok");
}

function receive(request, response) {
  request.resume();
  process.stdout.write(".");
  clearTimeout(timer);
  if (waiting.push(response) >= Number(request.url.slice(1))) respond();
  else timer = setTimeout(respond, 5000);
}

https
  .createServer({ key: fs.readFileSync("key.pem"), cert: fs.readFileSync("certificate.pem") }, receive)
  .listen({ port: 443, backlog: 4096 }, () => console.log("ready"));

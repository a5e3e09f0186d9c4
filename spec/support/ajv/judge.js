// Usage: node judge.js OPENAPI.json CASES.jsonl
// Each case is { path, body, status, response }, with the body and the response as JSON texts. For
// each, prints one line: whether the description allows the body, and whether it allows the response.
const fs = require("node:fs");
const Ajv = require("ajv");

const description = JSON.parse(fs.readFileSync(process.argv[2], "utf8"));
const ajv = new Ajv({ strictTypes: false });
ajv.addFormat("int64", { type: "number", validate: (n) => n >= -(2 ** 63) && n < 2 ** 63 });
ajv.addFormat("byte", /^([\w+/]{4})*([\w+/]{2}==|[\w+/]{3}=)?$/);
ajv.addKeyword("components");

function addByteLimit(keyword, holds) {
  const size = (value) =>
    typeof value === "string" ? Buffer.byteLength(value) : Buffer.byteLength(value.$bytes, "base64");
  const isBytes = (value) => typeof value === "string" || typeof value?.$bytes === "string";
  ajv.addKeyword({ keyword, validate: (limit, value) => !isBytes(value) || holds(size(value), limit) });
}
addByteLimit("x-min-bytes", (size, limit) => size >= limit);
addByteLimit("x-max-bytes", (size, limit) => size <= limit);

const validators = new Map();
function allows(part, text) {
  if (!validators.has(part)) {
    const { schema } = part.content["application/json"];
    validators.set(part, ajv.compile({ allOf: [schema], components: description.components }));
  }
  return validators.get(part)(JSON.parse(text));
}

for (const line of fs.readFileSync(process.argv[3], "utf8").trimEnd().split("\n")) {
  const { path, body, status, response } = JSON.parse(line);
  const { requestBody, responses } = description.paths[path].post;
  console.log(allows(requestBody, body), status === 400 || allows(responses[status], response));
}

// Usage: node judge.js OPENAPI.json CASES.jsonl
// Each case is { path, body, status, response }, with the body and the response as JSON texts. For
// each, prints whether the description allows the body, and whether it allows the response.
const fs = require("node:fs");
const Ajv = require("ajv");

const description = JSON.parse(fs.readFileSync(process.argv[2], "utf8"));
const ajv = new Ajv({ strictTypes: false });
ajv.addFormat("int64", { type: "number", validate: (n) => n >= -(2 ** 63) && n < 2 ** 63 });
ajv.addFormat("byte", /^([\w+/]{4})*([\w+/]{2}==|[\w+/]{3}=)?$/);
ajv.addKeyword("components");

// The limits of bytes apply to a string in UTF-8, and to the content of {"$bytes": ...}.
function addByteLimit(keyword, holds) {
  function validate(limit, value) {
    if (typeof value === "string") return holds(Buffer.byteLength(value), limit);
    return !value || !("$bytes" in Object(value)) || holds(atob(value.$bytes).length, limit);
  }
  ajv.addKeyword({ keyword, validate });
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

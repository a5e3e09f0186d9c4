#!/bin/sh
# In Redocly CLI 2.77.0, the client generators for Go and Python make no type for a named object
# schema of OpenAPI 3.0 that has `nullable: true`, and print no warning. Go then decodes its integers
# as float64, which rounds those above 2^53. The type is kept if the schema is not nullable itself,
# and is used through an `anyOf` whose other member is `enum: [null]`.
#
#   type Inside = any
#   type Outside struct {
#   func (c *Client) GetInside(ctx context.Context) (Inside, error) {
#   func (c *Client) GetOutside(ctx context.Context) (*Outside, error) {
#   class Outside:
#   Inside = Optional[Any]
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --ignore-scripts @redocly/cli@2.77.0
cat >api.yaml <<'YAML'
openapi: 3.0.3
info: { title: Orders, version: "1" }
paths:
  /inside:
    get:
      operationId: getInside
      responses:
        "200":
          description: An order, or null.
          content:
            application/json:
              schema: { $ref: "#/components/schemas/Inside" }
  /outside:
    get:
      operationId: getOutside
      responses:
        "200":
          description: An order, or null.
          content:
            application/json:
              schema: { anyOf: [{ $ref: "#/components/schemas/Outside" }, { enum: [null] }] }
components:
  schemas:
    Inside: { type: object, nullable: true, properties: { id: { type: integer, format: int64 } } }
    Outside: { type: object, properties: { id: { type: integer, format: int64 } } }
YAML
export REDOCLY_TELEMETRY=off REDOCLY_SUPPRESS_UPDATE_NOTICE=true
node_modules/.bin/redocly generate-client api.yaml --output client.ts --generator go --generator python
grep -hE '^(type|func|class|Inside).*(Inside|Outside|Any\]$)' client.go client.py | tee output
grep -qx 'type Inside = any' output
grep -qx 'type Outside struct {' output
grep -q 'GetOutside(.*) (\*Outside, error)' output
grep -qx 'class Outside:' output
grep -qx 'Inside = Optional\[Any\]' output

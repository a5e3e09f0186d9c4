// Tokens by jose, for specs.
//   node tokens.js make ISSUER AUDIENCE   prints a key set, then a line "NAME TOKEN" for each kind of valid token
//   node tokens.js check [ALGORITHM PUBLIC_KEY_FILE TOKEN] ...   prints the claim sub of each, or fails
const fs = require("node:fs");
const jose = require("jose");

async function make(iss, aud) {
  const keys = [], pairs = {}, lines = [], exp = Math.floor(Date.now() / 1000) + 3600;
  async function sign(name, alg, key, claims, header) {
    const token = new jose.SignJWT({ iss, aud, exp, sub: name, ...claims }).setProtectedHeader({ alg, ...header });
    lines.push(`${name} ${await token.sign(key)}`);
  }
  for (const alg of ["ES512", "RSA-OAEP"]) keys.push(await jose.exportJWK((await jose.generateKeyPair(alg)).publicKey));
  keys[1].use = "enc";
  for (const alg of ["RS256", "RS384", "RS512", "PS256", "ES256", "ES384", "EdDSA", "Ed25519"]) {
    pairs[alg] = await jose.generateKeyPair(alg);
    keys.push({ ...await jose.exportJWK(pairs[alg].publicKey), kid: alg, alg });
    await sign(alg, alg, pairs[alg].privateKey, {}, { kid: alg });
  }
  const { privateKey } = pairs.ES256, kid = "ES256";
  await sign("at+jwt", "ES256", privateKey, {}, { kid, typ: "at+jwt" });
  await sign("fraction", "ES256", privateKey, { exp: exp + 0.5 }, { kid });
  await sign("audiences", "ES256", privateKey, { aud: ["other", aud] }, { kid });
  await sign("no-kid", "ES256", privateKey);
  await sign("other-name", "Ed25519", pairs.EdDSA.privateKey, {}, { kid: "EdDSA" });
  await sign("HS256", "HS256", Buffer.alloc(32, "s"));
  console.log([JSON.stringify({ keys }), ...lines].join("\n"));
}

async function check(...list) {
  while (list.length > 0) {
    const [alg, file, token] = list.splice(0, 3), text = fs.readFileSync(file, "utf8");
    const key = alg === "HS256" ? Buffer.from(text) : await jose.importSPKI(text, alg);
    console.log((await jose.jwtVerify(token, key, { algorithms: [alg] })).payload.sub);
  }
}

({ make, check })[process.argv[2]](...process.argv.slice(3));

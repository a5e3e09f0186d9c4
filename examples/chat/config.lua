-- What differs between installations: see README.md. Everybody can read this table at /config.
return { nodes = {}, origins = {}, provider = nil }

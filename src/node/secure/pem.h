/* Explains why OpenSSL has rejected the file of a certificate or key. OpenSSL itself says only "no
 * start line" or "unsupported", whatever is wrong with the file. */
#ifndef MOONCLAVE_NODE_SECURE_PEM_H
#define MOONCLAVE_NODE_SECURE_PEM_H

/* Returns why the file does not have a private key, if `is_key`, or else a certificate. The text is
 * static. Returns null if the file cannot be opened, or seems to have what it should. */
const char *pem_explain(const char *path, bool is_key);

#endif

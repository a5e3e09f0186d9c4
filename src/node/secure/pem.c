/* See pem.h. */
#include "node/secure/pem.h"

#include "base/text.h"

#include <stdio.h>
#include <string.h>

static const char *explain_form(const char *text, size_t size)
{
    if (size == 0) return "it is empty";
    if (text_is_utf16(slice_of(text, size))) return "it is saved as UTF-16: save it as UTF-8";
    if (strstr(text, "-----BEGIN ") == NULL)
        return "it is not PEM: convert DER with `openssl x509` or `openssl pkey`, and a .pfx or "
               ".p12 file with `openssl pkcs12 -nodes`";
    if (strchr(text, '\n') == NULL || strstr(text, "----------") != NULL)
        return "its PEM lacks line ends: each -----BEGIN and -----END needs a line of its own";
    return strstr(text, " -----BEGIN ") != NULL ? "its PEM is indented" : NULL;
}

static const char *explain_key(const char *text)
{
    if (strstr(text, "OPENSSH PRIVATE KEY-----") != NULL) return "it is an SSH key";
    if (strstr(text, "PRIVATE KEY-----") != NULL) return NULL;
    if (strstr(text, "CERTIFICATE-----") != NULL)
        return "it has a certificate and no private key: is it the wrong file?";
    return "it has no private key";
}

static const char *explain_certificate(const char *text)
{
    if (strstr(text, "CERTIFICATE-----") != NULL) return NULL;
    if (strstr(text, "PRIVATE KEY-----") != NULL)
        return "it has a private key and no certificate: are --tls-cert and --tls-key swapped?";
    if (strstr(text, "REQUEST-----") != NULL)
        return "it is a request for a certificate, which has yet to be signed";
    if (strstr(text, "PKCS7-----") != NULL)
        return "it is PKCS #7: convert it with `openssl pkcs7 -print_certs`";
    return "it has no certificate";
}

const char *pem_explain(const char *path, bool is_key)
{
    char text[32 * 1024];
    FILE *file = fopen(path, "rb");
    if (file == NULL) return NULL;
    const size_t size = fread(text, 1, sizeof text - 1, file);
    const bool is_folder = ferror(file) != 0;
    fclose(file);
    text[size] = 0;

    const char *why = is_folder ? "it is not a file" : explain_form(text, size);
    if (why == NULL) why = is_key ? explain_key(text) : explain_certificate(text);
    explicit_bzero(text, sizeof text);
    return why;
}

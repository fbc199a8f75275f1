#!/bin/sh
# Serves a static OIDC issuer on a test host's loopback, and writes an ID token to /root/id-token.
set -eu
mkdir -p /root/issuer/.well-known /etc/kubernetes
cd /root/issuer
name=login.example.com certificate=/etc/kubernetes/oidc-ca.crt
encode() { basenc --base64url -w0 | tr -d =; }
serve() { printf 'HTTP/1.0 200 OK\r\nContent-Length: %s\r\n\r\n%s' "${#2}" "$2" > "$1"; }

echo "127.0.0.1 $name" >> /etc/hosts
openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out $certificate -subj /CN=$name -addext subjectAltName=DNS:$name
modulus=$(openssl rsa -in key -noout -modulus | cut -d= -f2 | basenc --base16 -d | encode)
serve keys '{"keys": [{"kty": "RSA", "kid": "a", "e": "AQAB", "n": "'"$modulus"'"}]}'
serve .well-known/openid-configuration '{"issuer": "https://'$name'", "jwks_uri": "https://'$name'/keys"}'
systemd-run --same-dir openssl s_server -HTTP -accept 127.0.0.1:443 -cert $certificate -key key

claims='{"iss": "https://'$name'", "aud": "kubernetes", "exp": 4000000000, "email": "dev@example.com", "groups": ["developers"]}'
token=$(printf '{"alg": "RS256", "kid": "a"}' | encode).$(printf %s "$claims" | encode)
echo "$token.$(printf %s "$token" | openssl dgst -sha256 -sign key | encode)" > /root/id-token

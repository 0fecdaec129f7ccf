#!/bin/sh
# Rebuilds the test bundles from source/ with OPA (last run with 1.17.0) and new keys. Private keys are discarded.
set -eu
cd "$(dirname "$0")/source"
keys=$(mktemp -d)
trap 'rm -rf "$keys" .signatures.json' EXIT
openssl genpkey -quiet -algorithm RSA -out "$keys/rsa"
openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$keys/p256"
openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384 -out "$keys/p384"
openssl genpkey -algorithm ED25519 -out "$keys/ed25519"
echo "not a real secret" > "$keys/hmac"
for key in rsa p256 p384 ed25519; do openssl pkey -in "$keys/$key" -pubout -out "../$key.pub"; done
openssl rsa -in "$keys/rsa" -RSAPublicKey_out -out ../rsa-pkcs1.pub
openssl req -x509 -key "$keys/rsa" -subj /CN=test -out ../rsa.crt

for pair in RS256:rsa PS384:rsa ES384:p384 EdDSA:ed25519 HS512:hmac; do
  opa build -b . --signing-alg "${pair%:*}" --signing-key "$keys/${pair#*:}" -o "../${pair%:*}.tar.gz"
done
# Unlike `opa build`, `opa sign` leaves the data files as they are written.
echo '{"keyid": "2026", "scope": "fleet"}' > "$keys/claims"
opa sign -b . --signing-alg ES256 --signing-key "$keys/p256" --claims-file "$keys/claims"
tar --owner 0 --group 0 -czf ../ES256.tar.gz .manifest .signatures.json samples tidegate

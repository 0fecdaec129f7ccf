#!/bin/sh
# Writes key material as people and tools write it into the current directory, with one directory for each case.
# `pair/CASE` has a chain in `cert.pem` and its key in `key.pem`. `ca/CASE` has a bundle in `ca.pem`.
set -eu

P256='-algorithm EC -pkeyopt ec_paramgen_curve:P-256'
SERVER='subjectAltName=DNS:shop.test'
BOM='\357\273\277'

# sign NAME ISSUER EXTENSIONS [SUBJECT]: writes NAME.pem for NAME.key.
sign() {
  printf "$3\n" > extensions
  openssl req -new -key "$1.key" -subj "${4:-/CN=$1}" -out request
  openssl x509 -req -in request -CA "$2.pem" -CAkey "$2.key" -days 2 -extfile extensions -out "$1.pem"
}
# leaf NAME KEY_OPTIONS [EXTENSION]: issues a certificate, and makes it a case.
leaf() {
  openssl genpkey $2 -out "$1.key"
  sign "$1" intermediate "$SERVER\n${3:-}"
  cat "$1.pem" intermediate.pem | chain "$1" "$1.key"
}
# chain CASE [KEY_FILE], key CASE [LEAF] and bundle CASE each take the file that differs from standard input.
chain() { mkdir -p "pair/$1"; cat > "pair/$1/cert.pem"; cp "${2:-p256.key}" "pair/$1/key.pem"; }
key() { mkdir -p "pair/$1"; cat > "pair/$1/key.pem"; cat "${2:-p256}.pem" intermediate.pem > "pair/$1/cert.pem"; }
bundle() { mkdir -p "ca/$1"; cat > "ca/$1/ca.pem"; }
# both CASE COMMAND: the command gets the names of two certificates, and prints them in its own way.
both() { eval "layout() { $2; }"; layout p256.pem intermediate.pem | chain "$1"; layout other.pem root.pem | bundle "$1"; }

for name in root other intermediate; do openssl genpkey $P256 -out $name.key; done
for name in root other; do openssl req -x509 -key $name.key -subj /CN=$name -days 2 -out $name.pem; done
sign intermediate root 'basicConstraints=critical,CA:true'
# Each bundle is meant to admit a client of either CA.
for name in root other; do
  openssl genpkey $P256 -out $name-client.key
  sign $name-client $name 'extendedKeyUsage=clientAuth'
done

leaf p256 "$P256"
leaf p384 '-algorithm EC -pkeyopt ec_paramgen_curve:P-384'
leaf p521 '-algorithm EC -pkeyopt ec_paramgen_curve:P-521'
leaf secp256k1 '-algorithm EC -pkeyopt ec_paramgen_curve:secp256k1'
leaf explicit-curve "$P256 -pkeyopt ec_param_enc:explicit"
leaf ed25519 '-algorithm ED25519'
leaf rsa '-algorithm RSA'
leaf rsa-1024 '-algorithm RSA -pkeyopt rsa_keygen_bits:1024'
leaf rsa-exponent-3 '-algorithm RSA -pkeyopt rsa_keygen_pubexp:3'
leaf rsa-pss '-algorithm RSA-PSS'
leaf must-staple "$P256" 'tlsfeature=status_request'
leaf usage-signature "$P256" 'keyUsage=critical,digitalSignature'
leaf usage-agreement "$P256" 'keyUsage=critical,keyAgreement'
leaf usage-client "$P256" 'extendedKeyUsage=clientAuth'
leaf unknown-critical "$P256" '1.2.3.4=critical,ASN1:NULL'
# variant CASE KEY_FILE SUBJECT EXTENSIONS: another certificate for an existing key.
variant() { cp "$2" "$1.key"; sign "$1" intermediate "$4" "$3"; cat "$1.pem" intermediate.pem | chain "$1" "$2"; }
variant usage-encipherment rsa.key /CN=shop "$SERVER\nkeyUsage=critical,keyEncipherment"
variant common-name-only p256.key /CN=shop.test 'basicConstraints=CA:false'
variant no-name p256.key /O=shop 'basicConstraints=CA:false'
variant uri-only p256.key /O=shop 'subjectAltName=URI:spiffe://test/a'
# Without extensions, OpenSSL before 3.2 writes X.509 v1.
openssl req -new -key p256.key -subj /CN=shop.test -out request
openssl x509 -req -in request -CA intermediate.pem -CAkey intermediate.key -days 2 -out v1.pem
cat v1.pem intermediate.pem | chain version-1

both plain 'cat $1 $2'
both no-final-newline 'cat $1; printf %s "$(cat $2)"'
both joined 'printf %s "$(cat $1)"; cat $2'
both bom 'printf $BOM; cat $1 $2'
both bom-second 'cat $1; printf $BOM; cat $2'
both bom-comment 'printf "$BOM# shop\n"; cat $1 $2'
both utf-16 'cat $1 $2 | iconv -t UTF-16'
both crlf 'cat $1 $2 | sed "s/$/\r/"'
both cr 'cat $1 $2 | tr "\n" "\r"'
both text-between 'openssl x509 -in $1 -text; printf "\n# Z\374rich\n"; cat $2; echo end'
both commented-out 'cat $1 $2; sed "s/^/# /" $1'
both trailing-spaces 'cat $1 $2 | sed "s/$/  /"'
both indented 'cat $1; sed "s/^/  /" $2'
both indented-body 'cat $1 $2 | sed "/^-/!s/^/  /"'
both blank-after-begin 'cat $1 $2 | sed "/BEGIN/G"'
both blank-in-body 'cat $1; sed 3G $2'
both double-spaced 'cat $1 $2 | sed G'
both long-lines 'for file in $1 $2; do head -n 1 $file; grep -v ^- $file | tr -d "\n"; echo; tail -n 1 $file; done'
both one-line 'cat $1 $2 | tr "\n" " "'
both truncated 'cat $1; head -n 4 $2'
both truncated-marker 'cat $1; printf %s -----BEG'
both truncated-first 'head -n 4 $1; cat $2'
both lost-begin 'cat $1; sed 1d $2'
both lost-line 'cat $1; sed 3d $2'
both not-base64 'cat $1; sed "3s/./!/" $2'
both duplicate 'cat $1 $2 $2'
both reversed 'cat $2 $1'
both old-label 'cat $1 $2 | sed "s/ CERTIFICATE/ X509 CERTIFICATE/"'
both trusted 'openssl x509 -in $1 -addtrust serverAuth; cat $2'
both trusted-second 'cat $1; openssl x509 -in $2 -addtrust serverAuth'
both with-key 'cat p256.key $1 $2'
both with-request 'cat $1 request $2'
both der 'openssl x509 -in $1 -outform DER'
both pkcs7 'openssl crl2pkcs7 -nocrl -certfile $1 -certfile $2'
both empty ':'
cat p256.pem root.pem intermediate.pem | chain root-before-intermediate
cat v1.pem other.pem root.pem | bundle version-1
cat rsa-1024.pem p521.pem other.pem root.pem | bundle unusual-keys
printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\n' > ca.conf
: > index
openssl ca -config ca.conf -gencrl -crldays 2 -cert root.pem -keyfile root.key | cat other.pem root.pem - | bundle with-crl

openssl ec -in p256.key | key sec1
openssl ec -in p256.key -no_public | key sec1-no-public
openssl ec -in p256.key -conv_form compressed | key sec1-compressed
{ openssl ecparam -name prime256v1; openssl ec -in p256.key; } | key parameters-first
openssl rsa -in rsa.key -traditional | key pkcs1 rsa
openssl rsa -in rsa.key -traditional | sed 's/RSA PRIVATE/PRIVATE/' | key pkcs1-as-pkcs8 rsa
sed 's/PRIVATE/RSA PRIVATE/' rsa.key | key pkcs8-as-pkcs1 rsa
sed 's/PRIVATE/EC PRIVATE/' p256.key | key pkcs8-as-sec1
openssl pkey -in p256.key -aes128 -passout pass:secret | key encrypted
openssl ec -in p256.key -aes128 -passout pass:secret | key encrypted-sec1
cat pair/encrypted/key.pem p256.key | key encrypted-then-plain
cat p256.pem p256.key | key key-after-certificate
cat p256.key other.key | key right-key-first
cat other.key p256.key | key right-key-second
key mismatched < other.key
{ printf $BOM; cat p256.key; } | key key-bom
head -n 3 p256.key | key key-truncated
printf %s "$(cat p256.key)" | key key-no-final-newline

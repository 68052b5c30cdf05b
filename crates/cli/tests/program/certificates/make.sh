#!/usr/bin/env bash
# Writes server chains (NAME.crt and NAME.key), root files and CRLs to the current folder.
# With the argument `few`, it stops after the first five certificates.
set -euo pipefail
# Otherwise each command reads the system's roots.
export SSL_CERT_FILE=/dev/null

ec='ec -pkeyopt ec_paramgen_curve:P-256'
is_ca=basicConstraints=critical,CA:TRUE
is_local=subjectAltName=DNS:localhost
# Newer versions of OpenSSL refuse a negative number of days, and take dates instead.
expired=(-days -1)
if [[ $(openssl x509 -help 2>&1) == *-not_after* ]]; then expired=(-not_before 20200101000000Z -not_after 20200102000000Z); fi

# NAME COMMON-NAME ISSUER [EXTENSIONS [OPTION...]]. The issuer - is the certificate itself.
# Before OpenSSL 3.2, a certificate without extensions is version 1.
issue() {
    local name=$1 issuer=$3 signer=(-CA "$3.crt" -CAkey "$3.key") newkey extensions=()
    read -ra newkey <<<"${key:-$ec}"
    if [ "$issuer" = - ]; then signer=(-key "$name.key"); fi
    if [ -n "${4:-}" ]; then printf '%b' "$4" >extensions; extensions=(-extfile extensions); fi
    openssl req -new -newkey "${newkey[@]}" -nodes -keyout "$name.key" -subj "/CN=$2" -out request
    openssl x509 -req -in request "${signer[@]}" -days 2 "${extensions[@]}" "${@:5}" -out "$name.crt"
    if [ -e "$issuer.issued" ]; then cat "$issuer.crt" >>"$name.crt"; fi
    if [ "$issuer" != - ]; then touch "$name.issued"; fi
}

# A CA, and the server certificate by-NAME that it issued. The arguments are those of `issue`.
authority() {
    issue "$1" "$1" "${@:2}"
    issue "by-$1" localhost "$1" $is_local
}

# ISSUER OPTION...
crl() {
    printf '[ca]\ndefault_ca=c\n[c]\ndatabase=%s.index\ndefault_md=sha256\n%s' "$1" "${number-crlnumber=number}" >ca.cnf
    touch "$1.index"
    openssl ca -config ca.cnf -cert "$1.crt" -keyfile "$1.key" -crldays 2 "${@:2}"
}

issue ca ca - $is_ca
issue other ca - $is_ca
issue client certified ca
issue stranger certified other
openssl pkey -in client.key -aes128 -passout pass:sesame -out locked.key
issue san 127.0.0.1 ca "$is_local,DNS:*.db.test,IP:127.0.0.9"
if [ "${1:-}" = few ]; then exit; fi

issue self localhost - $is_ca
issue self-leaf localhost - "basicConstraints=CA:FALSE\n$is_local"
issue address other ca subjectAltName=IP:127.0.0.1
issue common localhost ca basicConstraints=CA:FALSE
issue common-address 127.0.0.1 ca
issue elsewhere localhost ca subjectAltName=DNS:other.test
issue unreadable localhost ca 'subjectAltName=DNS:\0377.test'
issue v1 localhost ca
issue expired localhost ca $is_local "${expired[@]}"
issue for-clients localhost ca "$is_local\nextendedKeyUsage=clientAuth"
issue critical localhost ca "$is_local\n1.2.3.4=critical,ASN1:NULL"
issue ca-as-leaf localhost ca "$is_ca\n$is_local"
issue sha1 localhost ca $is_local -sha1
issue sha512 localhost ca $is_local -sha512
key='ec -pkeyopt ec_paramgen_curve:P-521' issue p521 localhost ca $is_local
key=ed25519 issue ed25519 localhost - "$is_ca\n$is_local"
key=rsa-pss issue pss localhost - "$is_ca\n$is_local" -sha384

authority mid ca $is_ca
authority old-mid ca $is_ca "${expired[@]}"
authority leaf ca basicConstraints=CA:FALSE
authority unmarked ca subjectAltName=DNS:other.test
authority v1-mid ca
authority v1-root -
authority old-root - $is_ca "${expired[@]}"
authority client-root - "$is_ca\nextendedKeyUsage=clientAuth"
authority no-signing - "$is_ca\nkeyUsage=digitalSignature"
authority narrow ca "$is_ca\nnameConstraints=permitted;DNS:a.test"
authority wide ca "$is_ca\nnameConstraints=permitted;DNS:localhost"
issue short short - "$is_ca,pathlen:0"
authority too-deep short $is_ca
cp by-mid.key alone.key
openssl x509 -in by-mid.crt -out alone.crt
for name in mid unmarked; do cat $name.crt ca.crt >$name+ca.crt; done
cat other.crt ca.crt >other+ca.crt
openssl x509 -in ca.crt -addreject serverAuth -out distrusted.crt

echo 01 >number
crl ca -gencrl -crl_lastupdate 20200101000000Z -crl_nextupdate 20200102000000Z -out expired.crl
crl ca -gencrl -crl_lastupdate 20210101000000Z -out old.crl
number='' crl ca -gencrl -out v1.crl
for name in san v1 mid; do crl ca -revoke $name.crt; done
crl ca -gencrl -out new.crl
for name in mid other self; do crl $name -gencrl -out $name.crl; done
for pair in expired+old old+new new+old old+mid new+mid; do cat "${pair%+*}.crl" "${pair#*+}.crl" >$pair.crl; done
cat ca.crt new.crl >ca+crl.crt
mkdir old+new.d old.d empty.d ca.d
cp old.crl new.crl old+new.d
cp old.crl old.d
cp ca.crt ca.d
openssl rehash ./*.d

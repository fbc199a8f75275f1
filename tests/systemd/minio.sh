#!/bin/sh
# Runs the S3 server MinIO on port 9000 as s3.test, with a self-signed certificate in DIRECTORY/public.crt and the
# bucket "backups", which has Object Lock retention. It prints "ready" once it has the bucket.
#
#   minio.sh DIRECTORY KEY_ID SECRET
set -eu
export MINIO_ROOT_USER="$2" MINIO_ROOT_PASSWORD="$3" MINIO_DOMAIN=s3.test MINIO_UPDATE=off MINIO_BROWSER=off
cd "$1"
openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=s3.test -keyout private.key -out public.crt \
  -addext 'subjectAltName=DNS:s3.test,DNS:*.s3.test,IP:127.0.0.1' 2> /dev/null

put() {
  curl --silent --fail --noproxy '*' --cacert public.crt --aws-sigv4 aws:amz:us-east-1:s3 --request PUT \
    --user "$MINIO_ROOT_USER:$MINIO_ROOT_PASSWORD" --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "$@"
}

# The server takes this shell's place, so that ending this process ends the server.
server=$$
(
  until put --header 'x-amz-bucket-object-lock-enabled: true' https://127.0.0.1:9000/backups; do
    kill -0 "$server"
    sleep 0.2
  done
  lock='<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>'
  lock="$lock<Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>"
  put --header "content-md5: $(printf %s "$lock" | openssl md5 -binary | base64)" --data "$lock" \
    'https://127.0.0.1:9000/backups?object-lock='
  echo ready
) &
exec minio server --quiet --address :9000 --certs-dir "$1" "$1/data"

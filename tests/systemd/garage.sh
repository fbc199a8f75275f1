#!/bin/sh
# Runs the S3 server Garage on port 3900, with the bucket "backups" and one key. It prints "ready" once it has them.
#
#   garage.sh DIRECTORY KEY_ID SECRET
set -eu
export GARAGE_CONFIG_FILE="$1/garage.toml" RUST_LOG=warn
cat > "$GARAGE_CONFIG_FILE" << TOML
metadata_dir = "$1/metadata"
data_dir = "$1/data"
replication_factor = 1
rpc_bind_addr = "127.0.0.1:3901"
rpc_public_addr = "127.0.0.1:3901"
rpc_secret = "$3"

[s3_api]
s3_region = "us-east-1"
api_bind_addr = "0.0.0.0:3900"
TOML

# The server takes this shell's place, so that ending this process ends the server.
server=$$
(
  until garage status > /dev/null 2>&1; do
    kill -0 "$server"
    sleep 0.1
  done
  garage layout assign --zone one --capacity 10G "$(garage node id --quiet | cut -d@ -f1)"
  garage layout apply --version 1
  garage key import --yes "$2" "$3"
  garage bucket create backups
  garage bucket allow --read --write backups --key "$2"
  echo ready
) &
exec garage server

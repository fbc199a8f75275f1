#!/bin/sh
# Usage: writer.sh NAMESPACE ADDRESS...
# Creates a Secret every 100 ms, and appends the time in milliseconds and the name of each acknowledged one to
# /root/NAMESPACE.log. After a failure it takes the next API server. Like a running Pod, it never learns a new CA.
namespace=$1
shift
identity=/etc/kubernetes/pki/apiserver-kubelet-client
number=0
while true; do
    number=$((number + 1))
    sleep 0.1 &
    body="{\"metadata\": {\"name\": \"w$number\"}, \"stringData\": {\"n\": \"$number\"}}"
    if printf '%s\r\n' "POST /api/v1/namespaces/$namespace/secrets HTTP/1.1" 'Host: kubernetes' 'Connection: close' \
        'Content-Type: application/json' "Content-Length: $((${#body} + 2))" '' "$body" |
        timeout 2 openssl s_client -quiet -verify_return_error -CAfile /root/first-ca.crt -no-CApath -no-CAstore \
            -cert "$identity.crt" -key "$identity.key" -connect "$1:6443" 2> /dev/null |
        grep -q '^HTTP/1.1 201'; then
        echo "$(date +%s%3N) w$number" >> "/root/$namespace.log"
    else
        set -- "$@" "$1"
        shift
    fi
    wait
done

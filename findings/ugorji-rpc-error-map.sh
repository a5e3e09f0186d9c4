#!/bin/sh
# ugorji/go codec 1.2.8 (Debian 12): one error that is not a string shuts a MsgpackSpecRpc client down.
#
# MessagePack-RPC allows any object as an error, and MsgpackSpecRpc says that it implements that protocol. So one would
# guess that a map as the error fails only its own call. But every later call fails, too.
# A client avoids this by wrapping the codec with a ReadResponseHeader of its own.
#
# Seen, from a server that refuses the first call and answers the second:
#     after a string: <nil>
#     after a map: connection is shut down
#
# Needs Debian's mirrors and Go. Installs nothing; all is in a temporary folder. Exits 0 while it is so.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"

apt-get -qq -o APT::Sandbox::User=root download golang-github-ugorji-go-codec-dev=1.2.8-1
dpkg-deb -x ./*.deb .
cat >main.go <<'GO'
package main

import ("fmt"; "net"; "net/rpc"; "github.com/ugorji/go/codec")

func callAfter(failure any) error {
    near, far := net.Pipe()
    handle := &codec.MsgpackHandle{}
    go func() {
        for _, failure := range []any{failure, nil} {
            var request []any
            codec.NewDecoder(far, handle).MustDecode(&request)
            codec.NewEncoder(far, handle).MustEncode([]any{1, request[1], failure, nil})
        }
    }()
    client := rpc.NewClientWithCodec(codec.MsgpackSpecRpc.ClientCodec(near, handle))
    client.Call("first", 1, nil)
    return client.Call("second", 2, nil)
}

func main() {
    fmt.Println("after a string:", callAfter("sold out"))
    fmt.Println("after a map:", callAfter(map[string]string{"code": "sold_out"}))
}
GO
GO111MODULE=off GOPATH="$folder/usr/share/gocode" GOCACHE="$folder/cache" go run -tags notfastpath main.go | tee out
grep -qx 'after a string: <nil>' out && grep -qx 'after a map: connection is shut down' out

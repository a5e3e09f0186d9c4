//go:build ignore

// examples/kv over MessagePack-RPC, with net/rpc and ugorji's codec: go run rpc.go HOST:PORT
package main

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"log"
	"net"
	"net/rpc"
	"os"

	"github.com/ugorji/go/codec"
)

// The stock codec expects errors to be strings, and gives up the connection at a map. This one reads the map's code.
type mapErrors struct {
	rpc.ClientCodec
	socket io.Reader
}

func (c mapErrors) ReadResponseHeader(response *rpc.Response) error {
	var failure struct {
		Code string `codec:"code"`
	}
	_, err := io.ReadFull(c.socket, make([]byte, 2)) // the start of [1, id, error, result]
	if err == nil {
		err = c.ReadResponseBody(&response.Seq)
	}
	if err == nil {
		err = c.ReadResponseBody(&failure)
	}
	response.Error = failure.Code
	return err
}

type table map[string]any

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	socket, err := net.Dial("tcp", append(os.Args, "127.0.0.1:5001")[1])
	check(err)
	handle := &codec.MsgpackHandle{WriteExt: true}
	handle.RPCNoBuffer = true // mapErrors reads the socket, too
	handle.Canonical = true   // a repeated command must have the same bytes, but Go walks maps in random order
	kv := rpc.NewClientWithCodec(mapErrors{codec.MsgpackSpecRpc.ClientCodec(socket, handle), socket})
	call := func(method string, params ...any) (result map[any]any) {
		check(kv.Call(method, codec.MsgpackSpecRpcMultiArgs(params), &result))
		return result
	}
	if token := os.Getenv("MOONCLAVE_TOKEN"); token != "" {
		call("auth", token)
	}

	fmt.Println("rejected:", kv.Call("delete", table{"key": "nothing"}, nil))
	tag := call("live/get", table{"key": "go-rpc"})["tag"]
	key := make([]byte, 16)
	_, err = rand.Read(key)
	check(err)
	for i := 0; i < 2; i++ { // done once
		call("append", table{"key": "go-rpc", "value": "hello"}, table{"key": hex.EncodeToString(key)})
	}
	fmt.Println("query:", call("get", table{"key": "go-rpc"})["value"])
	item := call("live/get", table{"key": "go-rpc"}, table{"after": tag})["result"].(map[any]any)
	fmt.Println("live:", item["value"])
}

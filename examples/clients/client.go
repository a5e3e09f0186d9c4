//go:build ignore

// A client of examples/kv with only the standard library: go run client.go URL ...
package main

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

// Failure is an error that a node has sent.
type Failure struct{ Code, Message string }

func (f *Failure) Error() string { return f.Code + ": " + f.Message }

type Args map[string]any

type Client struct {
	Nodes   []string
	Token   string
	current atomic.Int32
}

// Command sends all attempts with the same key, so the command is done once.
func (c *Client) Command(name string, args, result any) error {
	key := make([]byte, 16)
	if _, err := rand.Read(key); err != nil {
		return err
	}
	return c.post("command/"+name, hex.EncodeToString(key), args, result)
}

func (c *Client) Query(name string, args, result any) error {
	return c.post("query/"+name, "", args, result)
}

// Live calls each with the query's result, and then with each new one, until each returns false.
func Live[T any](c *Client, name string, args any, each func(T) bool) error {
	for tag := ""; ; {
		var answer struct {
			Changed bool
			Tag     string
			Result  T
			Error   *Failure
		}
		if err := c.Query(name+"?wait=5s&after="+tag, args, &answer); err != nil {
			return err
		}
		if answer.Error != nil {
			return answer.Error
		}
		if answer.Changed && !each(answer.Result) {
			return nil
		}
		tag = answer.Tag
	}
}

func (c *Client) post(path, key string, args, result any) error {
	body, err := json.Marshal(args)
	if err != nil {
		return err
	}
	for start := time.Now(); time.Since(start) < 30*time.Second; time.Sleep(100 * time.Millisecond) {
		node, retry := c.current.Load(), false
		if retry, err = c.attempt(c.Nodes[node]+"/v1/"+path, key, body, result); !retry {
			return err
		}
		c.current.Store((node + 1) % int32(len(c.Nodes)))
	}
	return fmt.Errorf("no outcome in 30 s; a command may have been done: %w", err)
}

func (c *Client) attempt(url, key string, body []byte, result any) (retry bool, err error) {
	request, err := http.NewRequest("POST", url, bytes.NewReader(body))
	if err != nil {
		return false, err
	}
	request.Header.Set("Content-Type", "application/json")
	if key != "" {
		request.Header.Set("Idempotency-Key", key)
	}
	if c.Token != "" {
		request.Header.Set("Authorization", "Bearer "+c.Token)
	}
	response, err := (&http.Client{Timeout: 12 * time.Second}).Do(request)
	if err != nil {
		return true, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return true, err
	}
	switch response.StatusCode {
	case 200:
		return false, json.Unmarshal(text, &result)
	case 502, 503, 504:
		return true, errors.New(response.Status)
	}
	var answer struct{ Error Failure }
	if json.Unmarshal(text, &answer) != nil {
		return false, errors.New(response.Status)
	}
	return answer.Error.Code == "overloaded", &answer.Error
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	kv := &Client{Nodes: os.Args[1:], Token: os.Getenv("MOONCLAVE_TOKEN")}
	if len(kv.Nodes) == 0 {
		kv.Nodes = []string{"http://127.0.0.1:9091"}
	}
	type Item struct{ Value string }
	var item Item
	check(kv.Command("append", Args{"key": "go", "value": "hello"}, nil))
	check(kv.Query("get", Args{"key": "go"}, &item))
	fmt.Println("query:", item.Value)

	check(Live(kv, "get", Args{"key": "go"}, func(item Item) bool {
		fmt.Println("live:", item.Value)
		if strings.HasSuffix(item.Value, "world") {
			return false
		}
		check(kv.Command("append", Args{"key": "go", "value": " world"}, nil))
		return true
	}))

	var failure *Failure
	if errors.As(kv.Command("delete", Args{"key": "nothing"}, nil), &failure) {
		fmt.Println("rejected:", failure.Code)
	}
}

// Makes the calls of kv_clients.rs with the Go client: one line of JSON in, and one out. Values are hex.
package main

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"log"
	"os"
	"time"

	"quorate.dev/kv"
)

type call struct {
	Call, Key, Value, Old, File string
	Offset                      uint64
	Consistent, Blocking        bool
	Timeout                     float64
}

type result = map[string]any

var watch *kv.Watch

func perform(ctx context.Context, client *kv.Client, c call) (_ result, err error) {
	value, _ := hex.DecodeString(c.Value)
	old, _ := hex.DecodeString(c.Old)
	options := []kv.Option{kv.Consistent(c.Consistent), kv.Blocking(c.Blocking), kv.Timeout(time.Duration(c.Timeout * 1e9))}
	var response kv.Response
	switch c.Call {
	case "watch":
		watch, err = client.Watch(ctx, c.Key, kv.WatchOptions{})
		return result{}, err
	case "next":
		change, err := watch.Next()
		if change.Deleted {
			return result{"key": change.Key, "value": nil}, err
		}
		return result{"key": change.Key, "value": hex.EncodeToString(change.Value)}, err
	case "get":
		response, err = client.Get(ctx, c.Key, options...)
	case "set":
		response, err = client.Set(ctx, c.Key, value, options...)
	case "swap":
		response, err = client.Swap(ctx, c.Key, old, value, options...)
	case "log":
		response, err = client.GetLastLog(ctx, c.Key, value, kv.InFile(c.File, c.Offset), options...)
	}
	return result{"valid": response.Valid, "value": hex.EncodeToString(response.Value), "queued": response.Queued}, err
}

func main() {
	client, err := kv.FromEnv()
	if err != nil {
		log.Fatal(err)
	}
	for in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout); ; {
		next := call{Consistent: true}
		if in.Decode(&next) != nil {
			return
		}
		got, err := perform(context.Background(), client, next)
		var refused *kv.RefusedError
		if err != nil {
			log.Print(err)
			got = result{"error": map[bool]string{true: "unknown", false: "timeout"}[errors.Is(err, kv.ErrUnknown)]}
			if errors.As(err, &refused) {
				got["error"] = "refused"
			} else if !errors.Is(err, kv.ErrUnknown) && !errors.Is(err, kv.ErrTimeout) {
				os.Exit(1)
			}
		}
		if err := out.Encode(got); err != nil {
			log.Fatal(err)
		}
	}
}

// Command driver runs operations of the chaos harness with Vault's Go client and its default settings.
// The protocol is described in chaos/command/src/agent/driver.rs.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"

	vault "github.com/hashicorp/vault/api"
)

type request struct {
	Operation, Name, Text string
}

type reply struct {
	Text    string `json:"text,omitempty"`
	Version int    `json:"version,omitempty"`
	Error   string `json:"error,omitempty"`
}

func secretReply(secret *vault.KVSecret, err error) (reply, error) {
	if err != nil {
		return reply{}, err
	}
	text, _ := secret.Data["text"].(string)
	return reply{Text: text, Version: secret.VersionMetadata.Version}, nil
}

func run(ctx context.Context, client *vault.Client, req request) (reply, error) {
	kv := client.KVv2("agent")
	switch req.Operation {
	case "put-secret":
		return secretReply(kv.Put(ctx, req.Name, map[string]any{"text": req.Text}))
	case "get-secret":
		secret, err := kv.Get(ctx, req.Name)
		if errors.Is(err, vault.ErrSecretNotFound) {
			return reply{}, nil
		}
		return secretReply(secret, err)
	case "delete-secret":
		return reply{}, kv.Delete(ctx, req.Name)
	case "put-policy":
		return reply{}, client.Sys().PutPolicy(req.Name, req.Text)
	case "get-policy":
		text, err := client.Sys().GetPolicy(req.Name)
		return reply{Text: text}, err
	case "delete-policy":
		return reply{}, client.Sys().DeletePolicy(req.Name)
	}
	return reply{}, fmt.Errorf("unknown operation %q", req.Operation)
}

func main() {
	client, err := vault.NewClient(vault.DefaultConfig())
	if err != nil {
		log.Fatal(err)
	}
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var req request
		if err := input.Decode(&req); errors.Is(err, io.EOF) {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		result, err := run(context.Background(), client, req)
		if err != nil {
			result.Error = err.Error()
		}
		if err := output.Encode(result); err != nil {
			log.Fatal(err)
		}
	}
}

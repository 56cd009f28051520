// A secrets or auth plugin for the system tests, built on Vault's SDK. It
// misbehaves on request.
//
// Its external system is the directory in -dir, with a file for each account.
// A request with `wait=NAME` creates NAME.waiting there after it has acted, and
// returns only when NAME exists.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/vault/sdk/framework"
	"github.com/hashicorp/vault/sdk/logical"
	"github.com/hashicorp/vault/sdk/plugin"
)

var (
	dir     = flag.String("dir", "", "the external system")
	isAuth  = flag.Bool("auth", false, "be an auth method")
	version = flag.String("version", "", "report this version")
	open    = flag.String("open", "open/*", "a pattern of paths that need no token")
	oldSDK  = flag.Bool("old-sdk", false, "fail as a plugin does whose SDK is too old")
)

type backend struct {
	*framework.Backend
	config *logical.BackendConfig
}

func file(name string) string {
	return filepath.Join(*dir, name)
}

func text(req *logical.Request, name string) string {
	value, _ := req.Data[name].(string)
	return value
}

func data(values map[string]any, err error) (*logical.Response, error) {
	if err != nil {
		return nil, err
	}
	return &logical.Response{Data: values}, nil
}

// The field `key` allows keys that are no paths.
func key(req *logical.Request) string {
	if given, ok := req.Data["key"].(string); ok {
		return given
	}
	return strings.TrimPrefix(req.Path, "kv/")
}

func (b *backend) exists(ctx context.Context, req *logical.Request, _ *framework.FieldData) (bool, error) {
	if strings.HasPrefix(req.Path, "kv/watched") {
		return false, os.WriteFile(file("asked"), nil, 0o600)
	}
	entry, err := req.Storage.Get(ctx, key(req))
	return entry != nil, err
}

func (b *backend) store(ctx context.Context, req *logical.Request) (*logical.Response, error) {
	switch req.Operation {
	case logical.ReadOperation:
		entry, err := req.Storage.Get(ctx, key(req))
		if entry == nil {
			return nil, err
		}
		return data(map[string]any{"value": string(entry.Value)}, err)
	case logical.ListOperation:
		keys, err := req.Storage.List(ctx, key(req))
		return logical.ListResponse(keys), err
	case logical.DeleteOperation:
		return nil, req.Storage.Delete(ctx, key(req))
	}
	entry := &logical.StorageEntry{Key: key(req), Value: []byte(text(req, "value"))}
	return data(map[string]any{"operation": req.Operation}, req.Storage.Put(ctx, entry))
}

func (b *backend) echo(ctx context.Context, req *logical.Request) (*logical.Response, error) {
	entity, err := b.System().EntityInfo(req.EntityID)
	password, _ := b.System().GeneratePasswordFromPolicy(ctx, "digits")
	return data(map[string]any{
		"operation": req.Operation, "path": req.Path, "request": req.Data, "headers": req.Headers,
		"token": req.ClientToken, "entity": entity.GetName(), "address": req.Connection.RemoteAddr,
		"pid": os.Getpid(), "version": *version, "options": b.config.Config, "uuid": b.config.BackendUUID,
		"max_ttl": b.System().MaxLeaseTTL().Seconds(), "password": password,
	}, err)
}

func (b *backend) issue(req *logical.Request) (*logical.Response, error) {
	account, err := os.CreateTemp(*dir, "account-")
	if err != nil {
		return nil, err
	}
	name := filepath.Base(account.Name())
	response := b.Secret("account").Response(
		map[string]any{"account": name, "password": "canary-password"},
		map[string]any{"account": name, "renewals": ""})
	response.Secret.TTL, response.Secret.MaxTTL = time.Minute, time.Hour
	if ttl, err := time.ParseDuration(text(req, "ttl")); err == nil {
		response.Secret.TTL, response.Secret.MaxTTL = ttl, ttl
	}
	if text(req, "error") != "" {
		return response, errors.New(text(req, "error"))
	}
	return response, account.Close()
}

func renew(_ context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	internal := req.Secret.InternalData
	internal["renewals"] = fmt.Sprint(internal["renewals"], "+")
	req.Secret.MaxTTL = 30 * time.Minute
	req.Data["renewals"] = internal["renewals"]
	return &logical.Response{Secret: req.Secret, Data: req.Data}, nil
}

// A second revocation fails, as it does in the LDAP plugin.
func revoke(_ context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	if _, err := os.Stat(file("refuse")); err == nil {
		return nil, fmt.Errorf("cannot revoke %s", req.Data["password"])
	}
	err := os.Remove(file(fmt.Sprint(req.Secret.InternalData["account"])))
	if err != nil {
		return nil, errors.Join(err, os.WriteFile(file("revoked twice"), nil, 0o600))
	}
	return nil, nil
}

func renewToken(_ context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	internal := req.Auth.InternalData
	internal["renewals"] = fmt.Sprint(internal["renewals"], "+")
	seen := fmt.Sprint(internal["renewals"], req.Auth.TokenPolicies)
	if _, err := os.Stat(file("refuse")); err == nil {
		return logical.ErrorResponse("the user is gone"), nil
	}
	req.Auth.GroupAliases = nil
	return &logical.Response{Auth: req.Auth}, os.WriteFile(file("renewed"), []byte(seen), 0o600)
}

// Returns the response in the field `response`, and the error in `error` and `code`.
func reply(req *logical.Request) (response *logical.Response, err error) {
	encoded, err := json.Marshal(req.Data["response"])
	if err == nil {
		err = json.Unmarshal(encoded, &response)
	}
	if code, invalid := strconv.Atoi(text(req, "code")); invalid == nil {
		return response, logical.CodedError(code, text(req, "error"))
	}
	if text(req, "error") != "" {
		return response, errors.New(text(req, "error"))
	}
	return response, err
}

// Stores its process ID under the key `writer` until it is killed, also after errors.
func (b *backend) keepWriting() {
	entry := &logical.StorageEntry{Key: "writer", Value: []byte(strconv.Itoa(os.Getpid()))}
	for range time.Tick(5 * time.Millisecond) {
		_ = b.config.StorageView.Put(context.Background(), entry)
	}
}

func flood() {
	noise := strings.Repeat("{\"level\":\"ERROR\",\"message\":\"canary-forged\"}\n", 100)
	for {
		fmt.Fprint(os.Stdout, noise)
		fmt.Fprint(os.Stderr, noise)
		log.Print(noise)
	}
}

func (b *backend) act(ctx context.Context, req *logical.Request) (*logical.Response, error) {
	if strings.HasPrefix(req.Path, "kv/") {
		return b.store(ctx, req)
	}
	switch filepath.Base(req.Path) {
	case "creds":
		return b.issue(req)
	case "reply", "login":
		return reply(req)
	case "crash":
		os.Exit(1)
	case "hang":
		select {}
	case "flood":
		go flood()
	case "huge":
		size, err := strconv.Atoi(text(req, "size"))
		return data(map[string]any{"value": strings.Repeat("x", size)}, err)
	case "keep-writing":
		go b.keepWriting()
	case "read-file":
		_, err := os.ReadFile(text(req, "name"))
		return nil, err
	case "signal-node":
		return nil, syscall.Kill(os.Getppid(), 0)
	}
	return b.echo(ctx, req)
}

func (b *backend) handle(ctx context.Context, req *logical.Request, _ *framework.FieldData) (*logical.Response, error) {
	response, err := b.act(ctx, req)
	if name := text(req, "wait"); name != "" {
		_ = os.WriteFile(file(name+".waiting"), nil, 0o600)
		for _, missing := os.Stat(file(name)); missing != nil; _, missing = os.Stat(file(name)) {
			time.Sleep(10 * time.Millisecond)
		}
		if text(req, "then") != "" {
			err = req.Storage.Put(ctx, &logical.StorageEntry{Key: text(req, "then"), Value: []byte("late")})
		}
	}
	return response, err
}

func factory(ctx context.Context, config *logical.BackendConfig) (logical.Backend, error) {
	if config.Config["broken"] != "" {
		return nil, errors.New("the option broken is set")
	}
	b := &backend{config: config}
	callbacks := map[logical.Operation]framework.OperationFunc{}
	for _, operation := range []logical.Operation{"read", "list", "create", "update", "patch", "delete"} {
		callbacks[operation] = b.handle
	}
	b.Backend = &framework.Backend{
		Help:           "A plugin for tests.",
		BackendType:    logical.TypeLogical,
		RunningVersion: *version,
		PathsSpecial:   &logical.Paths{Root: []string{"root/*"}, Unauthenticated: []string{"login", *open}},
		Paths: []*framework.Path{
			{Pattern: "kv/.*", TakesArbitraryInput: true, Callbacks: callbacks, ExistenceCheck: b.exists},
			{Pattern: ".+", TakesArbitraryInput: true, Callbacks: callbacks, ExistenceCheck: func(context.Context, *logical.Request, *framework.FieldData) (bool, error) {
				return true, nil
			}},
		},
		Secrets:   []*framework.Secret{{Type: "account", Renew: renew, Revoke: revoke}},
		AuthRenew: renewToken,
		InitializeFunc: func(context.Context, *logical.InitializationRequest) error {
			return os.WriteFile(file(fmt.Sprint("started-", os.Getpid())), nil, 0o600)
		},
		PeriodicFunc: func(_ context.Context, req *logical.Request) error {
			return os.WriteFile(file("periodic-"+filepath.Base(req.MountPoint)), nil, 0o600)
		},
	}
	if *isAuth {
		b.BackendType = logical.TypeCredential
	}
	return b, b.Setup(ctx, config)
}

func main() {
	flag.Parse()
	if *oldSDK {
		log.Fatal("plugin tls init: error=\"error parsing wrapping token: square/go-jose: compact JWS format must have three parts\"")
	}
	if err := plugin.ServeMultiplex(&plugin.ServeOpts{BackendFactoryFunc: factory}); err != nil {
		log.Fatal(err)
	}
}

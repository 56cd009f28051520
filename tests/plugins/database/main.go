// A database plugin for the system tests, built on Vault's SDK.
//
// Its database is a directory with one JSON file for each account. The
// statement FAIL returns an error that quotes all secrets. After the change was
// made, CRASH exits, and WAIT returns only when no account "hold" exists.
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
	"slices"
	"strings"
	"time"

	dbplugin "github.com/hashicorp/vault/sdk/database/dbplugin/v5"
	"github.com/hashicorp/vault/sdk/helper/template"
	"github.com/hashicorp/vault/sdk/logical"
)

var (
	single  = flag.Bool("single", false, "serve without multiplexing")
	prefix  = flag.String("prefix", "", "put this before the name of each new account")
	version = flag.String("version", "", "report this version")
)

type account struct {
	Password   string   `json:"password"`
	Expires    int64    `json:"expires"`
	Statements []string `json:"statements"`
	// What the process that last wrote the account saw.
	Pid      int            `json:"pid"`
	Env      []string       `json:"env"`
	Settings map[string]any `json:"settings"`
}

type database struct {
	settings map[string]any
}

func (d *database) setting(name string) string {
	text, _ := d.settings[name].(string)
	return text
}

func (d *database) path(name string) string {
	return filepath.Join(d.setting("directory"), name)
}

func (d *database) read(name string) (account, error) {
	var found account
	data, err := os.ReadFile(d.path(name))
	if err == nil {
		err = json.Unmarshal(data, &found)
	}
	return found, err
}

func (d *database) write(name string, changed account) error {
	changed.Pid, changed.Env, changed.Settings = os.Getpid(), os.Environ(), d.settings
	if slices.Contains(changed.Statements, "FAIL") {
		return fmt.Errorf("cannot set %s with %v", changed.Password, d.settings)
	}
	// More than a pipe holds, on each of the ways in which a plugin can print.
	noise := strings.Repeat(fmt.Sprintln(changed.Password, d.setting("password")), 4096)
	fmt.Fprint(os.Stdout, noise)
	fmt.Fprint(os.Stderr, noise)
	log.Print(noise)

	data, err := json.Marshal(changed)
	if err != nil {
		return err
	}
	if err := os.WriteFile(d.path("."+name), data, 0o600); err != nil {
		return err
	}
	if err := os.Rename(d.path("."+name), d.path(name)); err != nil {
		return err
	}
	if slices.Contains(changed.Statements, "CRASH") {
		os.Exit(3)
	}
	for slices.Contains(changed.Statements, "WAIT") {
		if _, err := d.read("hold"); err != nil {
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	return nil
}

func (d *database) login() error {
	root, err := d.read(d.setting("username"))
	if err == nil && root.Password != d.setting("password") {
		return fmt.Errorf("wrong password %s", d.setting("password"))
	}
	return err
}

func (d *database) Initialize(_ context.Context, req dbplugin.InitializeRequest) (dbplugin.InitializeResponse, error) {
	d.settings = req.Config
	response := dbplugin.InitializeResponse{Config: req.Config}
	if req.VerifyConnection {
		return response, d.login()
	}
	return response, nil
}

func (d *database) NewUser(_ context.Context, req dbplugin.NewUserRequest) (dbplugin.NewUserResponse, error) {
	var response dbplugin.NewUserResponse
	if err := d.login(); err != nil {
		return response, err
	}
	text := d.setting("username_template")
	if text == "" {
		text = "{{.RoleName}}-{{random 20}}"
	}
	names, err := template.NewTemplate(template.Template(*prefix + text))
	if err != nil {
		return response, err
	}
	if response.Username, err = names.Generate(req.UsernameConfig); err != nil {
		return response, err
	}
	return response, d.write(response.Username, account{
		Password:   req.Password,
		Expires:    req.Expiration.Unix(),
		Statements: req.Statements.Commands,
	})
}

func (d *database) UpdateUser(_ context.Context, req dbplugin.UpdateUserRequest) (dbplugin.UpdateUserResponse, error) {
	var response dbplugin.UpdateUserResponse
	if err := d.login(); err != nil {
		return response, err
	}
	found, err := d.read(req.Username)
	if err != nil {
		return response, err
	}
	if change := req.Password; change != nil {
		found.Password, found.Statements = change.NewPassword, change.Statements.Commands
	}
	if change := req.Expiration; change != nil {
		found.Expires, found.Statements = change.NewExpiration.Unix(), change.Statements.Commands
	}
	return response, d.write(req.Username, found)
}

func (d *database) DeleteUser(_ context.Context, req dbplugin.DeleteUserRequest) (dbplugin.DeleteUserResponse, error) {
	err := d.login()
	if err == nil {
		if err = os.Remove(d.path(req.Username)); errors.Is(err, os.ErrNotExist) {
			err = nil
		}
	}
	return dbplugin.DeleteUserResponse{}, err
}

func (d *database) PluginVersion() logical.PluginVersion {
	return logical.PluginVersion{Version: *version}
}

func (d *database) Type() (string, error) { return "files", nil }

func (d *database) Close() error { return nil }

func main() {
	flag.Parse()
	if *single {
		dbplugin.Serve(&database{})
		return
	}
	dbplugin.ServeMultiplex(func() (any, error) { return &database{}, nil })
}

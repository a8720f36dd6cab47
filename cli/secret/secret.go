// Package secret implements "ctl secret" and "ctl config", which manage data that containers
// see as files.
//
// It owns the output formats of secrets and configs, which are Docker's. The managers check names
// and limits.
//
// Invariant: the data of a file is sent unchanged, and no error or output contains that of a
// secret.
package secret

import (
	"context"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A view is a secret or config with the services that use it.
type view struct {
	file  *modelv1.File
	users []*controlv1.FileUser
}

// A noun contains the words and calls that differ between secrets and configs.
type noun struct {
	name, object string // "secret", "SECRET"
	kind         objects.Kind
	maxBytes     int
	create       func(ctx context.Context, api *conn.Conn, spec *modelv1.FileSpec, data []byte) (id []byte, err error)
	list         func(ctx context.Context, api *conn.Conn, filter *controlv1.Filter) ([]*modelv1.File, []*controlv1.FileUser, error)
	get          func(ctx context.Context, api *conn.Conn, ref string) (view, error)
	// rotate starts a rotation and returns the id of the next version.
	rotate func(ctx context.Context, api *conn.Conn, ref string, data []byte) (id []byte, users []*controlv1.FileUser, err error)
	// hasData reports whether f, a result of get, has this data, which is not empty.
	hasData func(ctx context.Context, api *conn.Conn, f *modelv1.File, data []byte) (bool, error)
	// update replaces the labels of the version of f.
	update func(ctx context.Context, api *conn.Conn, f *modelv1.File, labels map[string]string) error
	remove func(ctx context.Context, api *conn.Conn, ref string) (warnings []string, err error)
}

var secrets = noun{
	name: "secret", object: "SECRET", kind: objects.Secret, maxBytes: 500 << 10, list: conn.ListSecrets,
	create: func(ctx context.Context, api *conn.Conn, spec *modelv1.FileSpec, data []byte) ([]byte, error) {
		resp, err := conn.Change(ctx, api, controlv1.ControlClient.CreateSecret, &controlv1.CreateSecretRequest{RequestId: conn.RequestID(), Spec: spec, Data: data})
		return resp.GetId(), err
	},
	get: func(ctx context.Context, api *conn.Conn, ref string) (view, error) {
		resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetSecret, &controlv1.GetSecretRequest{Ref: ref})
		return view{resp.GetSecret(), resp.GetUsers()}, err
	},
	rotate: func(ctx context.Context, api *conn.Conn, ref string, data []byte) ([]byte, []*controlv1.FileUser, error) {
		resp, err := conn.Change(ctx, api, controlv1.ControlClient.RotateSecret, &controlv1.RotateSecretRequest{RequestId: conn.RequestID(), Ref: ref, Data: data})
		return resp.GetId(), resp.GetUsers(), err
	},
	hasData: secretHasData,
	update: func(ctx context.Context, api *conn.Conn, f *modelv1.File, labels map[string]string) error {
		_, err := conn.Change(ctx, api, controlv1.ControlClient.UpdateSecret, &controlv1.UpdateSecretRequest{
			RequestId: conn.RequestID(), Ref: formatter.ID(f.GetId()), Version: f.GetMeta().GetVersion(), Spec: &modelv1.FileSpec{Labels: labels},
		})
		return err
	},
	remove: func(ctx context.Context, api *conn.Conn, ref string) ([]string, error) {
		resp, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveSecret, &controlv1.RemoveSecretRequest{RequestId: conn.RequestID(), Ref: ref})
		return resp.GetWarnings(), err
	},
}

var configs = noun{
	name: "config", object: "CONFIG", kind: objects.Config, maxBytes: 1000 << 10, list: conn.ListConfigs,
	create: func(ctx context.Context, api *conn.Conn, spec *modelv1.FileSpec, data []byte) ([]byte, error) {
		resp, err := conn.Change(ctx, api, controlv1.ControlClient.CreateConfig, &controlv1.CreateConfigRequest{RequestId: conn.RequestID(), Spec: spec, Data: data})
		return resp.GetId(), err
	},
	get: func(ctx context.Context, api *conn.Conn, ref string) (view, error) {
		resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetConfig, &controlv1.GetConfigRequest{Ref: ref})
		return view{resp.GetConfig(), resp.GetUsers()}, err
	},
	rotate: func(ctx context.Context, api *conn.Conn, ref string, data []byte) ([]byte, []*controlv1.FileUser, error) {
		resp, err := conn.Change(ctx, api, controlv1.ControlClient.RotateConfig, &controlv1.RotateConfigRequest{RequestId: conn.RequestID(), Ref: ref, Data: data})
		return resp.GetId(), resp.GetUsers(), err
	},
	hasData: configHasData,
	update: func(ctx context.Context, api *conn.Conn, f *modelv1.File, labels map[string]string) error {
		_, err := conn.Change(ctx, api, controlv1.ControlClient.UpdateConfig, &controlv1.UpdateConfigRequest{
			RequestId: conn.RequestID(), Ref: formatter.ID(f.GetId()), Version: f.GetMeta().GetVersion(), Spec: &modelv1.FileSpec{Labels: labels},
		})
		return err
	},
	remove: func(ctx context.Context, api *conn.Conn, ref string) ([]string, error) {
		resp, err := conn.Change(ctx, api, controlv1.ControlClient.RemoveConfig, &controlv1.RemoveConfigRequest{RequestId: conn.RequestID(), Ref: ref})
		return resp.GetWarnings(), err
	},
}

// Command returns "ctl secret".
func Command(s *iostreams.Streams) *cli.Command { return secrets.command(s) }

// ConfigCommand returns "ctl config".
func ConfigCommand(s *iostreams.Streams) *cli.Command { return configs.command(s) }

func (n noun) command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        n.name,
		Usage:       "create, inspect, rotate and remove " + n.name + "s, which containers see as files",
		Subcommands: []*cli.Command{n.createCommand(s), n.inspect(s), n.ls(s), n.rm(s), n.rotateCommand(s), n.updateCommand(s)},
	}
}

// requireObject returns a usage error if the command line names no secret or config.
func (n noun) requireObject(c *cli.Context) error {
	return objects.Required(n.name, n.listHint())(c)
}

// listHint says how to list the objects.
func (n noun) listHint() string { return `"ctl ` + n.name + ` ls" lists them` }

func (n noun) rm(s *iostreams.Streams) *cli.Command {
	return objects.Remove{
		Usage: "remove " + n.name + "s that no service uses", ArgsUsage: n.object + "...", Before: n.requireObject, Waiting: n.name + " %s to be removed",
		Confirm: objects.ConfirmPrefix(n.kind, "remove"),
		Do: func(ctx context.Context, api *conn.Conn, ref string) error {
			warnings, err := n.remove(ctx, api, ref)
			s.Warnings(warnings)
			return err
		},
	}.Command(s)
}

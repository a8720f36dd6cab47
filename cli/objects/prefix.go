package objects

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/id"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A Kind is a kind of object that the managers also find by the beginning of its id.
type Kind struct {
	noun string
	// find returns the id of the object to which ref refers, and its names. A name can be empty.
	find func(ctx context.Context, api *conn.Conn, ref string) (x []byte, names []string, err error)
}

// The kinds of objects that commands remove.
var (
	Service = Kind{"service", func(ctx context.Context, api *conn.Conn, ref string) ([]byte, []string, error) {
		resp, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetService, &controlv1.GetServiceRequest{Ref: ref})
		s := resp.GetService().GetService()
		return s.GetId(), []string{s.GetSpec().GetName()}, err
	}}
	Node = Kind{"node", func(ctx context.Context, api *conn.Conn, ref string) ([]byte, []string, error) {
		resp, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetNode, &controlv1.GetNodeRequest{Ref: ref})
		n := resp.GetNode().GetNode()
		return n.GetId(), []string{n.GetSpec().GetName(), n.GetDescription().GetHostname()}, err
	}}
	Network = Kind{"network", func(ctx context.Context, api *conn.Conn, ref string) ([]byte, []string, error) {
		resp, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetNetwork, &controlv1.GetNetworkRequest{Ref: ref})
		return resp.GetNetwork().GetId(), []string{resp.GetNetwork().GetSpec().GetName()}, err
	}}
	Secret = Kind{"secret", func(ctx context.Context, api *conn.Conn, ref string) ([]byte, []string, error) {
		resp, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetSecret, &controlv1.GetSecretRequest{Ref: ref})
		return resp.GetSecret().GetId(), []string{resp.GetSecret().GetSpec().GetName()}, err
	}}
	Config = Kind{"config", func(ctx context.Context, api *conn.Conn, ref string) ([]byte, []string, error) {
		resp, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetConfig, &controlv1.GetConfigRequest{Ref: ref})
		return resp.GetConfig().GetId(), []string{resp.GetConfig().GetSpec().GetName()}, err
	}}
	User = Kind{"user", func(ctx context.Context, api *conn.Conn, ref string) ([]byte, []string, error) {
		resp, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetUser, &controlv1.GetUserRequest{Ref: ref})
		return resp.GetUser().GetId(), []string{resp.GetUser().GetName()}, err
	}}
	Token = Kind{"token", func(ctx context.Context, api *conn.Conn, ref string) ([]byte, []string, error) {
		resp, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetToken, &controlv1.GetTokenRequest{Ref: ref})
		return resp.GetToken().GetId(), nil, err
	}}
)

// A Confirm returns the reference with which a command removes what the user has typed as ref.
type Confirm func(ctx context.Context, api *conn.Conn, ref string) (string, error)

// ConfirmPrefix returns the Confirm of a kind. action begins the question: "remove".
//
// A name that does not exist, such as "db" after its removal, can be the beginning of another object's id. So if ref has
// fewer than id.ShortDigits characters and matches only in this way, Confirm names the object on standard error and asks on
// a terminal. It then returns the whole id, which no other object can match. It returns any other ref unchanged.
func ConfirmPrefix(k Kind, action string) Confirm {
	return func(ctx context.Context, api *conn.Conn, ref string) (string, error) {
		if !isShortPrefix(ref) {
			return ref, nil
		}
		x, names, err := k.find(ctx, api, ref)
		switch {
		case isRefused(err):
			return ref, nil
		case err != nil:
			return "", err
		case slices.Contains(names, ref):
			return ref, nil
		}
		object := k.noun + " " + formatter.ShortID(x)
		if name := cmp.Or(names...); name != "" {
			object = fmt.Sprintf("%s %s (%s)", k.noun, name, formatter.ShortID(x))
		}
		api.Streams().Info("%s matches %s by the beginning of its id", ref, object)
		return formatter.ID(x), ask(ctx, api, action+" "+object)
	}
}

// isShortPrefix reports whether an id can begin with ref, and ref is shorter than the ids in tables.
func isShortPrefix(ref string) bool {
	if ref == "" || len(ref) >= id.ShortDigits {
		return false
	}
	_, err := id.Parse(ref + strings.Repeat("0", id.Digits-len(ref)))
	return err == nil
}

// isRefused reports whether the managers have refused a lookup because of the reference or the caller's role.
// They treat the removal alike, and its error is the one that the user needs.
func isRefused(err error) bool {
	return errdefs.IsNotFound(err) || errdefs.IsInvalidArgument(err) || errdefs.IsPermissionDenied(err)
}

// ask returns an error unless the user agrees to a deed. It asks only a user who can both see the question and answer it.
func ask(ctx context.Context, api *conn.Conn, deed string) error {
	s := api.Streams()
	if _, seen := s.Terminal(); !seen || s.Console == nil {
		return nil
	}
	yes, err := s.Confirm(ctx, deed+"?")
	if err == nil && !yes {
		return iostreams.WithHint(fmt.Errorf("%s: not confirmed", deed), fmt.Sprintf("with a name or %d characters of an id, the command does not ask", id.ShortDigits))
	}
	return err
}

package secret

import (
	"bytes"
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func isSupplier(api *conn.Conn) bool {
	who, _ := api.Context()
	return who != nil && who.Role == modelv1.UserRole_USER_ROLE_SUPPLIER
}

// supply is "secret rotate" for a supplier, which can read neither the secret nor its services.
func supply(ctx context.Context, c *cli.Context, api *conn.Conn, data []byte) error {
	name, s := c.Args().First(), api.Streams()
	if !c.Bool("detach") { // a killed run of the same job can have left a rotation
		api.Waiting("an earlier rotation of secret %s to end", name)
		if _, err := pollRotation(ctx, api, name, hasEnded); err != nil {
			return err
		}
	}
	api.Waiting("the swarm to accept the secret")
	resp, err := conn.Change(ctx, api, controlv1.ControlClient.RotateSecret, &controlv1.RotateSecretRequest{
		RequestId: conn.RequestID(), Ref: name, Data: data, IfChanged: c.Bool("if-changed"),
	})
	if err != nil {
		return err
	}
	if resp.GetUnchanged() && !c.Bool("quiet") {
		s.Info("secret %s has this data already, nothing was changed", name)
	}
	s.Warnings(resp.GetWarnings())
	if err := s.Println("%s", formatter.ID(resp.GetId())); err != nil || c.Bool("detach") {
		return err
	}
	return awaitSupplied(ctx, api, name, resp.GetId())
}

// awaitSupplied waits for the end of the rotation to the version next. It returns an error unless that version has the name
// and has reached all tasks.
func awaitSupplied(ctx context.Context, api *conn.Conn, name string, next []byte) error {
	inspect := "ctl secret inspect --pretty " + name
	api.Background(inspect)
	api.Waiting("the rotation of secret %s to end", name)
	last, err := pollRotation(ctx, api, name, func(r *modelv1.FileRotation) bool { return hasEnded(r) || !bytes.Equal(r.GetNext(), next) })
	switch {
	case err != nil:
		return err
	case bytes.Equal(last.GetId(), next) && last.GetStragglers() > 0:
		err := fmt.Errorf("secret %s has not reached %s, for example on a node that is down or paused", name, formatter.Count(last.GetStragglers(), "task"))
		return &iostreams.Error{Code: iostreams.ExitPartial, Hint: "an operator sees the nodes with: ctl explain", Err: err}
	case bytes.Equal(last.GetId(), next):
		return nil
	case bytes.Equal(last.GetRotation().GetNext(), next):
		return iostreams.WithHint(fmt.Errorf("secret %s was not changed: the update of a service failed, and all return to the former version", name),
			"an operator sees the reason with: "+inspect)
	}
	return iostreams.WithHint(fmt.Errorf("the rotation of secret %s has ended, and another change followed", name), "an operator sees the present version with: "+inspect)
}

func hasEnded(r *modelv1.FileRotation) bool {
	return r == nil || r.GetState() == modelv1.FileRotationState_FILE_ROTATION_STATE_FAILED
}

// pollRotation reads the rotation of a secret until enough returns true.
func pollRotation(ctx context.Context, api *conn.Conn, name string, enough func(*modelv1.FileRotation) bool) (*controlv1.GetSecretRotationResponse, error) {
	for {
		resp, err := conn.Read(ctx, api, controlv1.ControlClient.GetSecretRotation, &controlv1.GetSecretRotationRequest{Ref: name})
		if err != nil && !conn.Retryable(err) {
			return nil, err
		}
		if err == nil && enough(resp.GetRotation()) {
			return resp, nil
		}
		if err := api.Pause(ctx); err != nil {
			return nil, err
		}
	}
}

package secret

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/converge"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/internal/convergence"
	"github.com/skep-project/skep/internal/filespec"
	"github.com/skep-project/skep/internal/rollout"
	"github.com/skep-project/skep/internal/servicestatus"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func (n noun) rotateCommand(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "rotate",
		Usage:     "replace the data of a " + n.name + " in all services that use it",
		ArgsUsage: n.object + " [FILE|-]",
		Description: fmt.Sprintf("The new data comes from the file, or from standard input. It becomes the next version of the %s, and a rolling update of each service "+
			"that uses the %s replaces the tasks. The name changes to the next version when all services have it. If the update of a service fails, all of them return to the former "+
			"version. If the command is interrupted, the managers continue.", n.name, n.name),
		Flags: append(converge.Flags(), &cli.BoolFlag{Name: "if-changed", Usage: "change nothing if the " + n.name + " has this data already"}),
		Before: func(c *cli.Context) error {
			if err := n.requireObject(c); err != nil {
				return err
			}
			if c.Args().Len() > 2 {
				return iostreams.WithHint(iostreams.UsageError("%s: want a %s and a file, got %d arguments", iostreams.CommandPath(c.Command.HelpName), n.name, c.Args().Len()), objects.Usage(c))
			}
			return nil
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			ref := c.Args().First()
			data, err := n.newData(ctx, s, ref, c.Args().Get(1))
			if err != nil {
				return err
			}
			if n.name == secrets.name && isSupplier(api) {
				return supply(ctx, c, api, data)
			}
			api.Waiting("the swarm to accept the %s", n.name)
			if c.Bool("if-changed") {
				if same, err := n.reportUnchanged(ctx, c, api, data); same || err != nil {
					return err
				}
			}
			next, users, err := n.rotate(ctx, api, ref, data)
			if err != nil {
				return err
			}
			if err := s.Println("%s", formatter.ID(next)); err != nil || c.Bool("detach") {
				return err
			}
			r := rotation{noun: n, api: api, ref: ref, next: formatter.ID(next)}
			return r.follow(ctx, c, users)
		}),
	}
}

// reportUnchanged prints the id of the newest version if that has the data, and follows its rotation if that has not ended. It
// needs no new field of the request to rotate, which an older leader would ignore.
func (n noun) reportUnchanged(ctx context.Context, c *cli.Context, api *conn.Conn, data []byte) (bool, error) {
	for try := 1; ; try++ {
		v, err := n.get(ctx, api, c.Args().First())
		if err != nil || len(data) == 0 || v.file.GetRemoving() || len(v.file.GetReplaces()) > 0 { // the leader refuses such a rotation with the reason
			return false, err
		}
		if r := v.file.GetRotation(); r.GetState() == modelv1.FileRotationState_FILE_ROTATION_STATE_UPDATING {
			if v, err = n.get(ctx, api, formatter.ID(r.GetNext())); err != nil || v.file.GetRemoving() {
				return false, err
			}
		}
		same, err := n.hasData(ctx, api, v.file, data)
		if conn.RetriesConflict(err, try) {
			continue
		}
		if !same {
			return false, err
		}
		return true, n.reportVersion(ctx, c, api, v)
	}
}

// reportVersion ends a command whose data is that of an existing version.
func (n noun) reportVersion(ctx context.Context, c *cli.Context, api *conn.Conn, v view) error {
	version, isNext := formatter.ID(v.file.GetId()), len(v.file.GetReplaces()) > 0
	switch name := v.file.GetSpec().GetName(); {
	case c.Bool("quiet"):
	case isNext:
		api.Streams().Info("%s %s is getting this data already", n.name, name)
	default:
		api.Streams().Info("%s %s has this data already, nothing was changed", n.name, name)
	}
	api.Streams().Warnings(filespec.OlderVersionWarnings(v.file, v.users))
	if err := api.Streams().Println("%s", version); err != nil || c.Bool("detach") {
		return err
	}
	if !isNext {
		return awaitStragglers(ctx, c, api, v.users)
	}
	r := rotation{noun: n, api: api, ref: c.Args().First(), next: version}
	return r.follow(ctx, c, v.users)
}

// awaitStragglers waits for the users of a file that lack their present version in some slot, although their update has ended. So a
// command that is repeated after it has left a node out does not report success.
func awaitStragglers(ctx context.Context, c *cli.Context, api *conn.Conn, users []*controlv1.FileUser) error {
	if len(users) == 0 {
		return nil
	}
	filter := &controlv1.Filter{}
	for _, u := range users {
		filter.Ids = append(filter.Ids, formatter.ID(u.GetService()))
	}
	services, err := conn.ListServicesWithStatus(ctx, api, filter)
	for _, v := range services {
		if svc := v.GetService(); servicestatus.Stragglers(svc, v.GetStatus()) > 0 {
			err = converge.AndThen(ctx, err, func() error {
				return converge.Wait(ctx, c, api, formatter.ID(svc.GetId()), svc.GetSpec().GetName(), convergence.Goal{})
			})
		}
	}
	return err
}

// secretHasData lets the leader compare the data in an update that keeps the labels, because no user can read a secret.
func secretHasData(ctx context.Context, api *conn.Conn, f *modelv1.File, data []byte) (bool, error) {
	_, err := conn.Change(ctx, api, controlv1.ControlClient.UpdateSecret, &controlv1.UpdateSecretRequest{
		RequestId: conn.RequestID(), Ref: formatter.ID(f.GetId()), Version: f.GetMeta().GetVersion(), Spec: &modelv1.FileSpec{Labels: f.GetSpec().GetLabels()}, SameData: data,
	})
	if errdefs.IsInvalidArgument(err) {
		return false, nil
	}
	return err == nil, err
}

func configHasData(_ context.Context, _ *conn.Conn, f *modelv1.File, data []byte) (bool, error) {
	return bytes.Equal(f.GetData(), data), nil
}

// newData returns the bytes of the file. Without a file, it reads standard input, and asks twice for the
// data of a secret if that is a terminal.
func (n noun) newData(ctx context.Context, s *iostreams.Streams, ref, path string) ([]byte, error) {
	switch {
	case path != "":
		return n.read(s, "rotate", path)
	case s.Console == nil:
		return n.read(s, "rotate", "-")
	case s.Ask == nil || n.name != secrets.name:
		return nil, iostreams.WithHint(iostreams.UsageError("%s rotate: no file given", n.name), fmt.Sprintf(`"ctl %s rotate %s FILE"`, n.name, ref))
	}
	typed, err := s.AskNew(ctx, "New data of secret "+ref+": ", "Repeat the data: ")
	if errors.Is(err, iostreams.ErrEntriesDiffer) {
		return nil, iostreams.WithHint(iostreams.UsageError("secret %s was not changed: %v", ref, err), "try again: ctl secret rotate "+ref)
	}
	if err == nil && len(typed.Reveal()) == 0 {
		err = errors.New("rotate secret: no data was typed")
	}
	return typed.Reveal(), err
}

// A rotation is the rotation that a command follows.
type rotation struct {
	noun
	api  *conn.Conn
	ref  string
	next string // id of the next version
	// services has the ids of the services that the rotation updates.
	services []string
}

// follow shows how one service after the other gets the next version, and returns when the rotation
// has ended.
func (r *rotation) follow(ctx context.Context, c *cli.Context, users []*controlv1.FileUser) error {
	for _, u := range users {
		r.services = append(r.services, formatter.ID(u.GetService()))
	}
	var faults error
	for i, u := range users {
		updating, err := r.waitForUpdate(ctx, u)
		if err != nil {
			return err
		}
		if !updating {
			continue
		}
		if len(users) > 1 && !c.Bool("quiet") {
			r.api.Streams().Info("service %s", u.GetName())
		}
		err = converge.Wait(ctx, c, r.api, formatter.ID(u.GetService()), u.GetName(), convergence.Goal{Update: true, NoRun: true})
		if ctx.Err() != nil {
			return err
		}
		faults = converge.Join(faults, err)
		if err != nil && r.awaitsNode(ctx, u) {
			r.api.Streams().Info("the rotation of %s %s continues when service %s can finish its update", r.name, r.ref, u.GetName())
			if left := len(users) - i - 1; left > 0 {
				return converge.Join(faults, fmt.Errorf("the rotation has not reached %s", formatter.Count(uint64(left), "other service")))
			}
			return faults
		}
	}
	r.api.Waiting("the rotation of %s %s to end", r.name, r.ref)
	if err := r.poll(ctx, func(view) bool { return false }); err != nil { // it has the fault of the service that has ended the rotation
		return err
	}
	return faults
}

// awaitsNode reports whether the update of a user cannot end, because it has left slots out.
func (r *rotation) awaitsNode(ctx context.Context, u *controlv1.FileUser) bool {
	services, _ := conn.ListServicesWithStatus(ctx, r.api, &controlv1.Filter{Ids: []string{formatter.ID(u.GetService())}}) // the next call reports an error
	return slices.ContainsFunc(services, func(v *controlv1.ServiceView) bool {
		update := rollout.Of(v.GetService())
		return update.InProgress && update.Kind == rollout.Update && v.GetStatus().GetLeftOut() > 0
	})
}

// waitForUpdate waits until a service has the next version in its template. It returns false if the
// service does not use the secret or config any more.
func (r *rotation) waitForUpdate(ctx context.Context, u *controlv1.FileUser) (updating bool, err error) {
	r.api.Waiting("service %s to finish its present update", u.GetName())
	err = r.poll(ctx, func(v view) bool {
		i := slices.IndexFunc(v.users, func(o *controlv1.FileUser) bool { return bytes.Equal(o.GetService(), u.GetService()) })
		updating = i >= 0 && v.users[i].GetNumber() == v.file.GetNumber()
		return i < 0 || updating
	})
	return updating, err
}

// poll reads the next version until enough returns true or the rotation has ended. It returns an error
// if the rotation has failed.
func (r *rotation) poll(ctx context.Context, enough func(view) bool) error {
	r.api.Background(fmt.Sprintf("ctl %s inspect --pretty %s", r.name, r.ref))
	for {
		v, err := r.get(ctx, r.api, r.next)
		switch {
		case errdefs.IsNotFound(err), err == nil && v.file.GetRemoving():
			return r.failure(ctx)
		case err != nil && !conn.Retryable(err):
			return err
		case err == nil && (enough(v) || len(v.file.GetReplaces()) == 0):
			return nil
		}
		if err := r.api.Pause(ctx); err != nil {
			return err
		}
	}
}

// failure returns the reason why the rotation failed. The version that has the name contains it.
func (r *rotation) failure(ctx context.Context) error {
	v, err := r.get(ctx, r.api, r.ref)
	if err != nil {
		return err
	}
	last := v.file.GetRotation()
	if formatter.ID(last.GetNext()) != r.next {
		return iostreams.WithHint(fmt.Errorf("the rotation of %s %s has ended, and another change followed", r.name, r.ref), fmt.Sprintf("show the present version with: ctl %s inspect --pretty %s", r.name, r.ref))
	}
	r.warnOfOutages(ctx)
	return iostreams.WithHint(fmt.Errorf("%s %s was not changed, and its services return to the former version: %s", r.name, r.ref, last.GetMessage()),
		`"ctl service ps SERVICE --no-trunc" shows why the tasks failed`)
}

// warnOfOutages names the services of a failed rotation that have no running task.
func (r *rotation) warnOfOutages(ctx context.Context) {
	if len(r.services) > 0 {
		services, _ := conn.ListServicesWithStatus(ctx, r.api, &controlv1.Filter{Ids: r.services}) // the caller reports the failed rotation in any case
		r.api.Streams().Warnings(formatter.Outages(services))
	}
}

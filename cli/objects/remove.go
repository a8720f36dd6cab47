package objects

import (
	"context"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/iostreams"
)

// A Remove defines the "rm" command of one kind of object.
type Remove struct {
	Usage, ArgsUsage string
	// Before refuses a command line without arguments.
	Before cli.BeforeFunc
	// Waiting describes what the command waits for, with %s for the object.
	Waiting string
	// Confirm is required, and runs before Do.
	Confirm Confirm
	// Do removes one object.
	Do func(ctx context.Context, api *conn.Conn, ref string) error
	// Force adds --force, with which an object that does not exist is no error.
	Force bool
}

// Command returns the command. It prints each object that it removed.
func (r Remove) Command(s *iostreams.Streams) *cli.Command {
	flags := []cli.Flag{conn.TimeoutFlag(conn.AnswerTimeout)}
	if r.Force {
		flags = append(flags, &cli.BoolFlag{Name: "force", Aliases: []string{"f"}, Usage: "ignore names that do not exist"})
	}
	return &cli.Command{
		Name:      "rm",
		Aliases:   []string{"remove"},
		Usage:     r.Usage,
		ArgsUsage: r.ArgsUsage,
		Flags:     flags,
		Before:    r.Before,
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			return conn.EachOnce(ctx, c.Args().Slice(), func(ctx context.Context, ref string) error {
				if err := r.remove(ctx, api, ref); err != nil {
					if r.Force && c.Bool("force") && errdefs.IsNotFound(err) {
						return nil
					}
					return err
				}
				return s.Println("%s", ref)
			})
		}),
	}
}

func (r Remove) remove(ctx context.Context, api *conn.Conn, ref string) error {
	api.Waiting(r.Waiting, ref)
	confirmed, err := r.Confirm(ctx, api, ref)
	if err != nil {
		return err
	}
	return r.Do(ctx, api, confirmed)
}

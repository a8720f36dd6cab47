package objects

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
)

// An Inspect defines the "inspect" command of one kind of object. V is the swarm's view of
// one object.
type Inspect[V any] struct {
	Usage, ArgsUsage string
	// Before refuses a command line without arguments.
	Before cli.BeforeFunc
	Get    func(ctx context.Context, api *conn.Conn, ref string) (V, error)
	// GetAll replaces Get for objects that the managers get from nodes. It returns one result for each ref.
	GetAll func(ctx context.Context, api *conn.Conn, refs []string) []conn.Result[V]
	// Object converts V for JSON and templates. It may be nil if V needs no conversion.
	Object func(V) any
	// Pretty formats V for --pretty.
	Pretty func(V) *formatter.Details
	// Flags contains additional flags.
	Flags []cli.Flag
}

// Command returns the command. It prints the objects that it finds, also if others are
// missing.
func (i Inspect[V]) Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "inspect",
		Usage:     i.Usage,
		ArgsUsage: i.ArgsUsage,
		Flags:     append(append(formatter.InspectFlags(), i.Flags...), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Before: func(c *cli.Context) error {
			if err := formatter.CheckInspect(c); err != nil {
				return err
			}
			return i.Before(c)
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			var found []V
			get := i.getter(ctx, api, c.Args().Slice())
			missing := conn.Each(ctx, c.Args().Slice(), func(ctx context.Context, ref string) error {
				v, err := get(ctx, api, ref)
				if err == nil {
					found = append(found, v)
				}
				return err
			})
			if err := i.print(s, c, found); err != nil {
				return err
			}
			return missing
		}),
	}
}

// getter returns Get, or a function that returns the results of GetAll.
func (i Inspect[V]) getter(ctx context.Context, api *conn.Conn, refs []string) func(context.Context, *conn.Conn, string) (V, error) {
	if i.GetAll == nil {
		return i.Get
	}
	results := i.GetAll(ctx, api, refs)
	return func(_ context.Context, _ *conn.Conn, ref string) (V, error) {
		r := results[slices.Index(refs, ref)]
		return r.Answer, r.Err
	}
}

func (i Inspect[V]) print(s *iostreams.Streams, c *cli.Context, found []V) error {
	if i.Object == nil || c.Bool("pretty") {
		return formatter.Objects(s.Out, c, found, i.Pretty)
	}
	converted := make([]any, 0, len(found))
	for _, v := range found {
		converted = append(converted, i.Object(v))
	}
	return formatter.Inspect(s.Out, c.String("format"), converted)
}

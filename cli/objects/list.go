package objects

import (
	"cmp"
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/natural"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// A List defines the "ls" command of one kind of object. V is the swarm's view of one
// object.
type List[V any] struct {
	Usage   string
	Filters formatter.Filters
	Table   formatter.Table
	// Query queries the swarm.
	Query func(ctx context.Context, api *conn.Conn, filter *controlv1.Filter) ([]V, error)
	// Name is the sort key, in natural order. Objects with the same name are sorted by
	// ID.
	Name func(V) string
	ID   func(V) []byte
	Row  func(V) formatter.Row
}

// Command returns the command.
func (l List[V]) Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:    "ls",
		Aliases: []string{"list"},
		Usage:   l.Usage,
		Flags:   append(l.Filters.ListFlags(), conn.StaleFlag(), conn.TimeoutFlag(conn.AnswerTimeout)),
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			filter, err := l.Filters.Read(c)
			if err != nil {
				return err
			}
			objects, err := l.Query(ctx, api, filter)
			if err != nil {
				return err
			}
			return l.Table.Print(s.Out, formatter.OptionsFrom(s, c), l.rows(objects))
		}),
	}
}

func (l List[V]) rows(objects []V) []formatter.Row {
	objects = slices.Clone(objects)
	slices.SortStableFunc(objects, func(a, b V) int {
		return cmp.Or(natural.Compare(l.Name(a), l.Name(b)), slices.Compare(l.ID(a), l.ID(b)))
	})
	rows := make([]formatter.Row, 0, len(objects))
	for _, o := range objects {
		rows = append(rows, l.Row(o))
	}
	return rows
}

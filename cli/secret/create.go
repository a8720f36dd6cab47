package secret

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// unsupported lists the flags of Docker that Skep refuses, each with the reason.
var unsupported = map[string]string{
	"driver": "the managers store all secrets",
}

func (n noun) createCommand(s *iostreams.Streams) *cli.Command {
	flags := []cli.Flag{
		&cli.StringSliceFlag{Name: "label", Aliases: []string{"l"}, KeepSpace: true, Usage: "add the label `KEY=VALUE` to the " + n.name},
		&cli.StringFlag{Name: "template-driver", Usage: "use the data as a template, which nodes expand for each task; `DRIVER` is golang"},
		conn.TimeoutFlag(conn.AnswerTimeout),
	}
	if n.name == secrets.name {
		flags = append(flags, &cli.StringFlag{Name: "driver", Aliases: []string{"d"}, Hidden: true})
	}
	return &cli.Command{
		Name:      "create",
		Usage:     "create a " + n.name + " from a file, or from standard input with -",
		ArgsUsage: "NAME FILE|-",
		Description: fmt.Sprintf(`The %s has exactly the bytes of the file, at most %d KiB. `+
			`"ctl service create --%s NAME" makes them a file in the containers of a service, and "ctl %s rotate" replaces them.`, n.name, n.maxBytes>>10, n.name, n.name),
		Flags: flags,
		Before: func(c *cli.Context) error {
			_, err := n.spec(c)
			return err
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			spec, err := n.spec(c)
			if err != nil {
				return err
			}
			data, err := n.read(s, "create", c.Args().Get(1))
			if err != nil {
				return err
			}
			api.Waiting("the swarm to accept the %s", n.name)
			id, err := n.create(ctx, api, spec, data)
			if err != nil {
				return err
			}
			return s.Println("%s", formatter.ID(id))
		}),
	}
}

// spec returns the name and labels of the command line.
func (n noun) spec(c *cli.Context) (*modelv1.FileSpec, error) {
	for name, reason := range unsupported {
		if c.IsSet(name) {
			return nil, iostreams.WithHint(iostreams.UsageError("--%s: %s", name, reason), "omit --"+name)
		}
	}
	if c.Args().Len() != 2 || c.Args().Get(0) == "" || c.Args().Get(1) == "" {
		return nil, iostreams.WithHint(iostreams.UsageError("%s create: want a name and a file, got %s", n.name, formatter.Count(uint64(c.Args().Len()), "argument")), //nolint:gosec // never negative
			fmt.Sprintf(`"ctl %s create NAME FILE"; with - in place of FILE it reads standard input`, n.name))
	}
	driver := c.String("template-driver")
	if driver != "" && driver != "golang" {
		return nil, iostreams.UsageError("--template-driver %q: want golang", driver)
	}
	spec := &modelv1.FileSpec{Name: strings.TrimSpace(c.Args().First()), TemplateDriver: driver}
	var err error
	spec.Labels, err = labels(c, "label")
	return spec, err
}

// labels parses the values KEY=VALUE and KEY of a flag.
func labels(c *cli.Context, flag string) (map[string]string, error) {
	var out map[string]string
	for _, text := range c.StringSlice(flag) {
		key, value, _ := strings.Cut(text, "=")
		if key = strings.TrimSpace(key); key == "" {
			return nil, iostreams.UsageError("--%s %q: want KEY=VALUE", flag, text)
		}
		if out == nil {
			out = make(map[string]string)
		}
		out[key] = value
	}
	return out, nil
}

// read returns the bytes of a file, or of standard input if path is "-". It changes nothing, not
// even a byte order mark or the last line end. verb is the command, for errors.
func (n noun) read(s *iostreams.Streams, verb, path string) ([]byte, error) {
	in, source := s.In, "standard input"
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return nil, fmt.Errorf("%s %s: %w", verb, n.name, err)
		}
		defer f.Close()
		in, source = f, path
	}
	data, err := io.ReadAll(io.LimitReader(in, int64(n.maxBytes)+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s %s: read %s: %w", verb, n.name, source, err)
	case len(data) == 0:
		return nil, fmt.Errorf("%s %s: %s is empty", verb, n.name, source)
	case len(data) > n.maxBytes:
		return nil, fmt.Errorf("%s %s: %s is larger than %d KiB, the limit of a %s", verb, n.name, source, n.maxBytes>>10, n.name)
	}
	return data, nil
}

package conn

import (
	"errors"
	"io/fs"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
)

// find returns the connection that the flags and the environment select. The order is:
// --host, --context, --run-dir, CTL_HOST, CTL_CONTEXT, the current context, the local
// daemon.
func find(c *cli.Context, s *iostreams.Streams) (*Conn, error) {
	root := Root(c)
	switch {
	case root.String("host") != "":
		return connFromHosts(c, s, root.String("host"))
	case root.String("context") != "":
		return connFromContext(s, root.String("context"))
	case root.String("run-dir") != "":
		dir, err := filepath.Abs(root.String("run-dir"))
		return New(s, []Host{{Path: filepath.Join(dir, socket)}}), err
	case s.Getenv("CTL_HOST") != "":
		return connFromHosts(c, s, s.Getenv("CTL_HOST"))
	}
	name, err := SelectedContext(c, s)
	if err != nil {
		return nil, err
	}
	return connFromContext(s, name)
}

// Root returns the context of ctl's global flags.
func Root(c *cli.Context) *cli.Context { return c.Lineage()[len(c.Lineage())-2] } // the last element belongs to a nil parent

// SelectedContext returns the name of the context from the flags, the environment or, without
// these, the current context. contextstore.Default means the local daemon.
func SelectedContext(c *cli.Context, s *iostreams.Streams) (string, error) {
	if name := Root(c).String("context"); name != "" {
		return name, nil
	}
	if name := s.Getenv("CTL_CONTEXT"); name != "" {
		return name, nil
	}
	return contextstore.Open(s.Getenv).Current()
}

// connFromHosts returns a connection to the given hosts. The context provides the user's
// certificate for hosts on the network.
func connFromHosts(c *cli.Context, s *iostreams.Streams, list string) (*Conn, error) {
	hosts, err := ParseHosts(list)
	if err != nil {
		return nil, err
	}
	api := New(s, hosts)
	for _, h := range hosts {
		if h.Address == "" {
			continue
		}
		name, err := SelectedContext(c, s)
		if err != nil || contextstore.IsLocal(name) {
			return api, err
		}
		who, err := loadContext(s, name)
		if err != nil {
			return nil, err
		}
		return api.WithRemote(Remote{UserContext: who, Name: name, Keep: saveContext(s, name)}), nil
	}
	return api, nil
}

// connFromContext returns a connection to the managers of a context.
func connFromContext(s *iostreams.Streams, name string) (*Conn, error) {
	if name == contextstore.Default {
		return New(s, []Host{{Path: DefaultSocket}}), nil
	}
	if path, ok := contextstore.SocketOf(name); ok {
		return New(s, []Host{{Path: path}}), nil
	}
	who, err := loadContext(s, name)
	if err != nil {
		return nil, err
	}
	return New(s, Managers(who)).WithRemote(Remote{UserContext: who, Name: name, Discover: true, Keep: saveContext(s, name)}), nil
}

func loadContext(s *iostreams.Streams, name string) (*contextstore.Context, error) {
	who, err := contextstore.Open(s.Getenv).Get(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, iostreams.WithHint(iostreams.UsageError("context %q not found", name), `"ctl context ls" lists them; "--context default" selects the daemon of this host`)
	}
	return who, err
}

// saveContext returns a function that saves an updated context. A failed write prints a message
// but does not fail the command.
func saveContext(s *iostreams.Streams, name string) func(*contextstore.Context) {
	return func(who *contextstore.Context) {
		if err := contextstore.Open(s.Getenv).UpdateManagers(name, who); err != nil {
			s.Info("saving the new list of managers failed: %v", err)
		}
	}
}

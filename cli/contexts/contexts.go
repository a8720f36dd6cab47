// Package contexts implements "ctl context", which manages the user's identities and the
// swarms they belong to.
//
// It owns the output formats of contexts. cli/contextstore stores them. Only the command serve
// contacts managers.
package contexts

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/rpc"
)

// Command returns "ctl context".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "context",
		Usage:       "manage contexts, which store the access to remote swarms",
		Subcommands: []*cli.Command{create(s, "create"), export(s), create(s, "import"), ls(s), rm(s), serve(s), showOne(s), use(s)},
	}
}

// singleName returns the command line's only argument, a name.
func singleName(c *cli.Context) (string, error) {
	if c.Args().Len() != 1 {
		return "", iostreams.WithHint(iostreams.UsageError("%s: want one context name", iostreams.CommandPath(c.Command.HelpName)), `"ctl context ls" lists them`)
	}
	return c.Args().First(), nil
}

// explainError adds the name to an error about a context that does not exist.
func explainError(name string, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return iostreams.WithHint(fmt.Errorf("context %q not found", name), `"ctl context ls" lists them`)
	case errors.Is(err, fs.ErrExist):
		return iostreams.WithHint(fmt.Errorf("context %q already exists", name), "choose another name, or remove it first: ctl context rm "+name)
	}
	return err
}

// create returns the command that stores a context from a file. It exists as "create" and
// as "import".
func create(s *iostreams.Streams, name string) *cli.Command {
	return &cli.Command{
		Name:      name,
		Usage:     `import a context that "ctl user create" or "ctl context export" wrote`,
		ArgsUsage: map[string]string{"create": "NAME", "import": "NAME FILE|-"}[name],
		Flags:     map[string][]cli.Flag{"create": {&cli.StringFlag{Name: "from", Usage: "read the context from `FILE` (-: standard input)"}}}[name],
		Action: func(c *cli.Context) error {
			from, args := c.String("from"), c.Args().Len()
			if name == "import" {
				from, args = c.Args().Get(1), args-1
			}
			if args != 1 || from == "" {
				return iostreams.WithHint(iostreams.UsageError("context %s: want a context name and the file to import", name),
					`an admin of the swarm creates the file: ctl user create USER -o FILE`)
			}
			called := c.Args().First()
			if err := contextstore.CheckName(called); err != nil {
				return iostreams.UsageError("%v", err)
			}
			data, err := s.ReadText(from, 2*contextstore.MaxBytes)
			if err != nil {
				return err
			}
			who, err := contextstore.Parse(data)
			if err != nil {
				return iostreams.WithHint(fmt.Errorf("%s: %w", from, err), `an admin of the swarm creates the file: ctl user create USER -o FILE`)
			}
			who.ImportedAt = time.Now()
			if err := contextstore.Open(s.Getenv).Add(called, who); err != nil {
				return explainError(called, err)
			}
			return s.Println("%s", called)
		},
	}
}

func export(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "export",
		Usage:     "export a context with its private key, for another machine",
		ArgsUsage: "NAME [FILE|-]",
		Action: func(c *cli.Context) error {
			if c.Args().Len() < 1 || c.Args().Len() > 2 {
				return iostreams.UsageError("context export: want a context name and optionally a file to write")
			}
			name, to := c.Args().First(), c.Args().Get(1)
			who, err := contextstore.Open(s.Getenv).Get(name)
			if err != nil {
				return explainError(name, err)
			}
			who.ImportedAt = time.Time{}
			data, err := who.Marshal()
			if err != nil {
				return err
			}
			if to == "" || to == "-" {
				_, err := s.Out.Write(data)
				return err
			}
			f, err := durable.CreateNew(to)
			if err != nil {
				return err
			}
			_, werr := f.Write(data)
			return errors.Join(werr, f.Sync(), f.Close())
		},
	}
}

var table = formatter.Table{
	Columns: []formatter.Column{
		{Field: "Name", Header: "NAME"}, {Field: "Current"}, {Field: "User", Header: "USER"}, {Field: "Role", Header: "ROLE"},
		{Field: "Cluster", Header: "CLUSTER"}, {Field: "Expires", Header: "EXPIRES"}, {Field: "Managers", Header: "MANAGERS"},
		{Field: "Error", Header: "ERROR"},
	},
	Default: []formatter.Cell{
		{Text: "{{.Name}}{{if .Current}} *{{end}}"},
		{Text: "{{.User}}"},
		{Text: "{{.Role}}"},
		{Text: "{{.Cluster}}", DropOrder: 1},
		{Text: "{{.Expires}}"},
		{Text: "{{.Managers}}", MinWidth: 12},
		{Text: "{{.Error}}", MinWidth: 12},
	},
	Quiet: "Name",
}

func ls(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:    "ls",
		Aliases: []string{"list"},
		Usage:   "list the contexts; * marks the current one",
		Flags: []cli.Flag{
			formatter.TableFormatFlag(),
			&cli.BoolFlag{Name: "quiet", Aliases: []string{"q"}, Usage: "show names only"},
		},
		Action: func(c *cli.Context) error {
			store := contextstore.Open(s.Getenv)
			names, err := store.List()
			if err != nil {
				return err
			}
			chosen, err := conn.SelectedContext(c, s)
			if err != nil {
				return err
			}
			rows := []formatter.Row{localRow(contextstore.Default, conn.DefaultSocket, chosen == contextstore.Default)}
			if path, ok := contextstore.SocketOf(chosen); ok {
				rows = append(rows, localRow(chosen, path, true))
			}
			for _, name := range names {
				rows = append(rows, row(s, store, name, chosen == name))
			}
			return table.Print(s.Out, formatter.OptionsFrom(s, c), rows)
		},
	}
}

// localRow formats a context that consists of a socket.
func localRow(name, socket string, current bool) formatter.Row {
	return formatter.Row{"Name": name, "Current": current, "User": "", "Role": "", "Cluster": "", "Expires": "", "Managers": "unix://" + socket, "Error": ""}
}

// row formats a context for the list. A context that cannot be read is listed with the
// error.
func row(s *iostreams.Streams, store *contextstore.Store, name string, current bool) formatter.Row {
	out := formatter.Row{"Name": name, "Current": current, "User": "", "Role": "", "Cluster": "", "Expires": "", "Managers": "", "Error": ""}
	who, err := store.Get(name)
	if err != nil {
		out["Error"] = err.Error()
		return out
	}
	id := who.Credential.Identity
	out["User"], out["Role"], out["Cluster"] = id.Name, formatter.UserRole(who.Role, who.Grants), id.Cluster.Short()
	out["Expires"] = "in " + formatter.FormatDuration(id.NotAfter.Sub(s.Now()))
	if s.Now().After(id.NotAfter) {
		out["Expires"] = "expired"
	}
	out["Managers"] = strings.Join(addresses(who), ",")
	return out
}

func addresses(who *contextstore.Context) (out []string) {
	for _, m := range who.Managers.GetManagers() {
		out = append(out, m.GetAddress())
	}
	return out
}

// object is a context as show prints it, without its key. Fields are added but never
// removed.
type object struct {
	Name       string
	Current    bool
	User       string
	Role       string
	Teams      map[string]string `json:",omitempty"`
	ClusterID  string
	RootDigest string
	Generation uint64
	NotAfter   time.Time
	Managers   []string
	ListedAt   time.Time
}

func showOne(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "show",
		Aliases:   []string{"inspect"},
		Usage:     "show a context without its key (default: the current one)",
		ArgsUsage: "[NAME]",
		Flags:     []cli.Flag{formatter.FormatFlag()},
		Action: func(c *cli.Context) error {
			chosen, err := conn.SelectedContext(c, s)
			if err != nil {
				return err
			}
			name := chosen
			if c.Args().Present() {
				if name, err = singleName(c); err != nil {
					return err
				}
			}
			if contextstore.IsLocal(name) {
				return formatter.Inspect(s.Out, c.String("format"), []object{{Name: name, Current: chosen == name}})
			}
			who, err := contextstore.Open(s.Getenv).Get(name)
			if err != nil {
				return explainError(name, err)
			}
			id := who.Credential.Identity
			return formatter.Inspect(s.Out, c.String("format"), []object{{
				Name: name, Current: chosen == name, User: id.Name, Role: rpc.RoleName(who.Role), Teams: formatter.TeamRoles(who.Grants), ClusterID: id.Cluster.String(),
				RootDigest: fmt.Sprintf("%x", ca.RootDigest(who.Credential.Roots.DER()[0])), Generation: id.Generation,
				NotAfter: id.NotAfter.UTC(), Managers: addresses(who), ListedAt: who.ListedAt.UTC(),
			}})
		},
	}
}

func rm(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "rm",
		Aliases:   []string{"remove"},
		Usage:     "remove contexts from this machine; the users remain in the swarm",
		ArgsUsage: "NAME...",
		Action: func(c *cli.Context) error {
			if !c.Args().Present() {
				_, err := singleName(c)
				return err
			}
			var errs []error
			for _, name := range c.Args().Slice() {
				if err := contextstore.Open(s.Getenv).Remove(name); err != nil {
					errs = append(errs, explainError(name, err))
					continue
				}
				if err := s.Println("%s", name); err != nil {
					return err
				}
			}
			return errors.Join(errs...)
		},
	}
}

func use(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "use",
		Usage:     `set the current context; "default" is the daemon of this host`,
		ArgsUsage: "NAME",
		Action: func(c *cli.Context) error {
			name, err := singleName(c)
			if err != nil {
				return err
			}
			if err := contextstore.Open(s.Getenv).Use(name); err != nil {
				return explainError(name, err)
			}
			if override := s.Getenv("CTL_HOST") + s.Getenv("CTL_CONTEXT"); override != "" {
				s.Warn("CTL_HOST or CTL_CONTEXT is set and overrides the current context")
			}
			return s.Println("%s", name)
		},
	}
}

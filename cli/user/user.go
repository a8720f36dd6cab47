// Package user implements "ctl user", which manages the people and jobs that may call a
// swarm over the network.
//
// It owns the output formats of users and generates their keys. A key leaves the client
// only in the file that the command writes. The managers decide what a role permits.
package user

import (
	"crypto/ecdsa"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/objects"
	"github.com/skep-project/skep/internal/durable"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// Command returns "ctl user".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:        "user",
		Usage:       "manage the users with remote access to a swarm",
		Subcommands: []*cli.Command{create(s), inspect(s), ls(s), renew(s), rm(s)},
	}
}

// needUsers refuses a command line without a user.
var needUsers = objects.Required("user", `"ctl user ls" lists them`)

// RoleFlags returns --role, --team and --secret.
func RoleFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "role", Value: "viewer", Usage: "discovery (find services), viewer (read), operator (read, manage services), " +
			"supplier (only rotate certain secrets), rotator (only replace keys) or admin (everything)"},
		&cli.StringSliceFlag{Name: "team", Usage: "give the role, viewer or operator, only in `TEAM`; TEAM=ROLE gives another role there"},
		&cli.StringSliceFlag{Name: "secret", Usage: "let the role supplier rotate `SECRET`"},
	}
}

// ParseRole returns the role that RoleFlags give, and the roles in teams.
func ParseRole(c *cli.Context) (modelv1.UserRole, []*modelv1.Grant, error) {
	role, ok := rpc.RoleNamed(c.String("role"))
	if !ok {
		return 0, nil, iostreams.UsageError("--role %q: want discovery, viewer, operator, supplier, rotator or admin", c.String("role"))
	}
	if isSupplier := role == modelv1.UserRole_USER_ROLE_SUPPLIER; isSupplier != c.IsSet("secret") {
		return 0, nil, iostreams.UsageError("--role supplier and --secret SECRET: want both or neither")
	}
	if c.IsSet("team") {
		return parseTeams(c.StringSlice("team"), role)
	}
	return role, nil, nil
}

// parseTeams parses "TEAM=ROLE" and "TEAM", which gets the role usual.
func parseTeams(teams []string, usual modelv1.UserRole) (role modelv1.UserRole, grants []*modelv1.Grant, err error) {
	inTeams := []modelv1.UserRole{modelv1.UserRole_USER_ROLE_VIEWER, modelv1.UserRole_USER_ROLE_OPERATOR}
	if !slices.Contains(inTeams, usual) {
		return 0, nil, iostreams.UsageError("--role %q: with --team, want viewer or operator", rpc.RoleName(usual))
	}
	role = modelv1.UserRole_USER_ROLE_TEAM_VIEWER
	for _, text := range teams {
		team, name, hasRole := strings.Cut(text, "=")
		g := &modelv1.Grant{Team: team, Role: usual}
		if hasRole {
			g.Role, _ = rpc.RoleNamed(name) // checked below
		}
		if team == "" || !slices.Contains(inTeams, g.GetRole()) {
			return 0, nil, iostreams.UsageError("--team %q: want TEAM, TEAM=viewer or TEAM=operator", text)
		}
		if grants = append(grants, g); g.GetRole() == modelv1.UserRole_USER_ROLE_OPERATOR {
			role = modelv1.UserRole_USER_ROLE_TEAM_OPERATOR
		}
	}
	return role, grants, nil
}

func ttlFlag(unset string) cli.Flag {
	return &cli.DurationFlag{Name: "ttl", Usage: "let the certificate expire after `TIME`", DefaultText: unset}
}

func outputFlag() cli.Flag {
	return &cli.StringFlag{Name: "output", Aliases: []string{"o"}, Usage: "write the context to `FILE`, which must not exist (default: standard output)"}
}

// generateKey generates a key and a certificate signing request for it.
func generateKey() (*ecdsa.PrivateKey, []byte, error) {
	key, err := ca.NewKey()
	if err != nil {
		return nil, nil, err
	}
	csr, err := ca.NewCSR(key)
	return key, csr, err
}

// An output is the destination of a context: standard output or a file. The file is
// created before the request is sent, so that an issued certificate can always be saved.
type output struct {
	s       *iostreams.Streams
	dir     *os.Root
	name    string // relative to dir
	path    string // as given on the command line
	written bool
}

func openOutput(s *iostreams.Streams, path string) (*output, error) {
	if path == "" || path == "-" {
		return &output{s: s}, nil
	}
	dir, err := os.OpenRoot(filepath.Dir(path))
	if err != nil {
		return nil, fmt.Errorf("write %s: %w", path, err)
	}
	o := &output{s: s, dir: dir, name: filepath.Base(path), path: path}
	f, err := dir.OpenFile(o.name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, errors.Join(iostreams.WithHint(fmt.Errorf("write %s: %w", path, err), "choose a new file in an existing directory"), dir.Close())
	}
	return o, f.Close()
}

// close removes the file if nothing was written to it.
func (o *output) close() {
	if o.dir == nil {
		return
	}
	if !o.written {
		_ = o.dir.Remove(o.name) // the file is empty
	}
	_ = o.dir.Close() // closing a directory loses no data
}

// write writes the context with the issued certificate and its key.
func (o *output) write(issued *controlv1.IssuedUser, key *ecdsa.PrivateKey) error {
	who, err := contextstore.New(issued, key, time.Now())
	if err != nil {
		return err
	}
	warnIfShortened(o.s, who, issued.GetUser())
	data, err := who.Marshal()
	if err != nil {
		return err
	}
	until := who.Credential.Identity.NotAfter.UTC().Format(time.RFC3339)
	if o.dir == nil {
		_, err := o.s.Out.Write(data)
		return err
	}
	if err := durable.WriteFile(o.dir, o.name, data); err != nil {
		return err
	}
	o.written = true
	o.s.Info("user %s (%s) has access until %s; %s grants access as %s to everyone who can read it; import it with: ctl context create NAME --from %s", who.Name(), formatter.UserRole(who.Role, who.Grants), until, o.path, who.Name(), o.path)
	return nil
}

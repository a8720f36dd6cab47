// Package login implements "ctl login" and "ctl logout". A login exchanges an ID token for a context with a new key.
//
// It obtains the token: for a person from the provider, through the browser or the device flow, and for a job from its platform.
// It is the only importer of oauth2. Package ca/client verifies the managers, and they decide about the token.
//
// Invariants: a token is neither printed nor stored. A login replaces only the context of another login to the same swarm.
package login

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/ca/client"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/claims"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/identityspec"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/internal/sealed"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// registryHint is for users of Docker, where the command has another meaning.
const registryHint = `for a registry, "docker login" stores a login, which "ctl service create --with-registry-auth" sends to the nodes`

// Command returns "ctl login".
func Command(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "login",
		Usage:     "log in to a swarm with an identity provider, or with the token of a job",
		ArgsUsage: "[ADDRESS]",
		Description: "The command creates or replaces a context, and makes it the current one. An admin finds ADDRESS with \"ctl issuer ls\"; " +
			"without it, the command repeats the login of the current context. In a task with --identity-opt login=true, it logs in to the task's own swarm. " +
			"Another job's token comes from --token-file, from SKEP_ID_TOKEN or from the runner of GitHub Actions. " +
			"Without such a token, the command prints a link for the browser. For registries, use \"docker login\".",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "name", Usage: "store the login in the context `NAME`", DefaultText: "that of the last login to the swarm, or the first host in ADDRESS"},
			&cli.StringFlag{Name: "issuer", Usage: "log in with the issuer `NAME`, if the swarm has several for people"},
			&cli.BoolFlag{Name: "device", Usage: "print a code for a browser on another machine, for example over ssh"},
			&cli.BoolFlag{Name: "no-browser", Usage: "only print the link"},
			&cli.StringFlag{Name: "token-file", Usage: "read the ID token of a job from `FILE` (-: standard input)"},
			&cli.BoolFlag{Name: "show-claims", Usage: "print the claims of the token, for writing rules, and do not log in"},
			conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Action: func(c *cli.Context) error {
			r, err := parseRequest(c, s)
			if err != nil {
				return err
			}
			return r.run(c.Context)
		},
	}
}

// A request is the command line, completed from the previous login.
type request struct {
	s     *iostreams.Streams
	store *contextstore.Store
	swarm *client.Login
	// named are the managers in the address that the user has given, now or for the first login.
	named []string
	// name is that of the context; empty until the swarm is known, unless the user has chosen it. selected is the context that
	// the next command would use.
	name, selected string
	// issuer is the name from the command line. previous is the login that is repeated, or nil.
	issuer   string
	previous *contextstore.Login
	// repeatsJob is true if the command has no address, and the previous login was that of a job.
	repeatsJob bool
	// taskToken is that of the task in which the command runs, if the login is to the task's own swarm.
	taskToken sealed.Secret

	tokenFile                     string
	device, noBrowser, showClaims bool
	timeout                       time.Duration
}

func parseRequest(c *cli.Context, s *iostreams.Streams) (r *request, err error) {
	r = &request{
		s: s, store: contextstore.Open(s.Getenv), name: c.String("name"), issuer: c.String("issuer"), tokenFile: c.String("token-file"),
		device: c.Bool("device"), noBrowser: c.Bool("no-browser"), showClaims: c.Bool("show-claims"), timeout: c.Duration("timeout"),
	}
	switch address := c.Args().First(); {
	case c.NArg() > 1:
		return nil, iostreams.UsageError("login: want at most one address, got %d arguments", c.NArg())
	case c.NArg() == 1 && address == "":
		return nil, iostreams.WithHint(iostreams.UsageError("login: the address is empty"), "check the variable that should have it")
	case address != "" && !strings.Contains(address, "@"): // it can be a token, so it is not quoted
		return nil, iostreams.WithHint(iostreams.UsageError(`login: want the address of a swarm, ROOT@HOST, which "ctl issuer ls" shows to an admin`), registryHint)
	case r.timeout <= 0:
		return nil, iostreams.UsageError("--timeout %v: must be greater than 0", r.timeout)
	case r.tokenFile != "" && r.isPerson():
		return nil, iostreams.UsageError("login: --token-file is for jobs, and --issuer and --device are for people")
	}
	if r.selected, err = conn.SelectedContext(c, s); err != nil {
		return nil, err
	}
	if overrides := conn.Root(c).String("context") != "" || s.Getenv("CTL_CONTEXT") != ""; overrides && r.name == "" && !contextstore.IsLocal(r.selected) {
		r.name = r.selected
	}
	address := c.Args().First()
	if address == "" {
		dir := s.Getenv(identityspec.LoginVariable)
		if dir == "" {
			return r, r.repeatPrevious()
		}
		if address, err = r.useTaskFiles(dir); err != nil {
			return nil, err
		}
	}
	pin, managers, err := conn.ParseLoginAddress(address)
	if err != nil {
		return nil, iostreams.WithHint(iostreams.UsageError("login: address: %v", err), `"ctl issuer ls" shows it to an admin`)
	}
	r.swarm, r.named = &client.Login{Pin: pin, Managers: managers}, managers
	return r, nil
}

// isPerson reports whether the command line asks for a flow for people.
func (r *request) isPerson() bool { return r.issuer != "" || r.device }

func (r *request) run(ctx context.Context) error {
	limited, stop := context.WithTimeout(ctx, r.timeout)
	defer stop()
	offer, cluster, err := r.swarm.Describe(limited)
	if err != nil {
		return explain(ctx, err)
	}
	if err := r.chooseContext(cluster); err != nil && !r.showClaims { // before a token is spent
		return err
	}
	key, err := ca.NewKey()
	if err != nil {
		return err
	}
	public, err := ca.PublicKeyDigest(key)
	if err != nil {
		return err
	}
	record := &contextstore.Login{Address: r.nextAddress(offer.GetAddress())}
	token, err := r.obtainToken(ctx, offer, cluster, public, record)
	if err != nil {
		return err
	}
	if r.showClaims {
		return printClaims(r.s, token)
	}
	limited, stop = context.WithTimeout(ctx, r.timeout)
	defer stop()
	record.TokenSHA256 = fmt.Sprintf("%x", sha256.Sum256(token.Reveal()))
	issued, err := r.swarm.Exchange(limited, token, key)
	if errdefs.IsPermissionDenied(err) { // only now, because a reusable token gives a login with a later end
		if who := r.liveLogin(limited, record.TokenSHA256); who != nil {
			return r.use(who, who.Credential.Identity.NotAfter)
		}
	}
	if err != nil {
		return explain(ctx, r.withRuleHint(err))
	}
	who, err := contextstore.New(issued, key, time.Now())
	if err != nil {
		return err
	}
	who.Login = record
	replaced, _ := r.store.Get(r.name) // usually there is none
	if err := r.save(who, time.Unix(0, issued.GetUser().GetLogin().GetEndsAt())); err != nil {
		return err
	}
	if replaced != nil && replaced.Login != nil && time.Now().Before(replaced.Credential.Identity.NotAfter) {
		r.endReplaced(ctx, replaced, who)
	}
	return nil
}

// liveLogin returns the context if its login is from the token with a hash, and the swarm still accepts it; else nil. GitLab gives
// a job one token, however often its script logs in.
func (r *request) liveLogin(ctx context.Context, tokenSHA256 string) *contextstore.Context {
	who, err := r.store.Get(r.name)
	if err != nil || who.Login == nil || who.Login.TokenSHA256 != tokenSHA256 {
		return nil
	}
	api := conn.New(r.s, conn.Managers(who)).WithRemote(conn.Remote{Name: r.name, UserContext: who})
	defer api.Close()
	if _, err := conn.ReadForChange(ctx, api, controlv1.ControlClient.GetRoot, &controlv1.GetRootRequest{}); err != nil {
		return nil
	}
	return who
}

// endTimeout limits the attempt to end a replaced login.
const endTimeout = 5 * time.Second

// endReplaced ends the login that next has replaced, because "ctl logout" no longer can.
func (r *request) endReplaced(ctx context.Context, replaced, next *contextstore.Context) {
	ctx, stop := context.WithTimeout(ctx, endTimeout)
	defer stop()
	api := conn.New(r.s, conn.Managers(next)).WithRemote(conn.Remote{UserContext: replaced})
	defer api.Close()
	if _, err := conn.Change(ctx, api, controlv1.ControlClient.Logout, &controlv1.LogoutRequest{}); err != nil && !rpc.IsEndedLogin(err) {
		r.s.Warn(fmt.Sprintf("the previous login %s may last until its end: %v", replaced.Name(), err))
	}
}

// obtainToken returns the token of the job, or else that of the person. It notes the flow in record.
func (r *request) obtainToken(ctx context.Context, offer *controlv1.GetLoginResponse, cluster id.ID, key ca.Digest, record *contextstore.Login) (sealed.Secret, error) {
	if !r.isPerson() {
		if token, err := r.jobToken(ctx, cluster, key); err != nil || !token.IsZero() {
			return token, err
		}
		if r.repeatsJob {
			return sealed.Secret{}, iostreams.WithHint(fmt.Errorf("login: context %s is that of a job, and there is no token", r.name),
				"give it with --token-file or "+tokenVariable+"; a person logs in with: ctl login "+r.previous.Address)
		}
	}
	issuer, err := r.chooseIssuer(offer.GetIssuers(), cluster)
	if err != nil {
		return sealed.Secret{}, err
	}
	record.Issuer, record.Provider = issuer.GetName(), describeProvider(issuer)
	if err := r.checkProvider(record.Provider); err != nil {
		return sealed.Secret{}, err
	}
	return r.personToken(ctx, issuer, ca.LoginNonce(cluster, key))
}

// nextAddress returns the address for the next login: the current root, so that a former one proves nothing to this machine, and
// the managers as the user has named them.
func (r *request) nextAddress(current *controlv1.LoginAddress) string {
	return conn.FormatLoginAddress(&controlv1.LoginAddress{Pin: current.GetPin(), Managers: r.named})
}

// explain adds the exit code and a hint to an error of package client.
func explain(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, client.ErrOtherRoot):
		return iostreams.WithHint(err, `ask an admin for the current address, which "ctl issuer ls" shows; it changes after a manager was compromised`)
	case errdefs.IsUnavailable(err) || errors.Is(err, client.ErrUnreachable) || errors.Is(err, context.DeadlineExceeded):
		return iostreams.UnreachableError("check that this machine reaches the managers at these addresses, and try again", "%v", err)
	}
	return err
}

func (r *request) save(who *contextstore.Context, ends time.Time) error {
	if err := r.store.Replace(r.name, who); err != nil {
		return err
	}
	return r.use(who, ends)
}

// use makes the stored context the current one, and reports its login.
func (r *request) use(who *contextstore.Context, ends time.Time) error {
	if err := r.store.Use(r.name); err != nil {
		return err
	}
	if notAfter := who.Credential.Identity.NotAfter; notAfter.Before(ends) {
		ends = notAfter
	}
	r.s.Info("logged in as %s (%s) until %s; the current context is %s", who.Name(), formatter.UserRole(who.Role, who.Grants), ends.UTC().Format(time.RFC3339), r.name)
	if name := r.s.Getenv("CTL_CONTEXT"); r.s.Getenv("CTL_HOST") != "" || name != "" && name != r.name {
		r.s.Warn("CTL_HOST or CTL_CONTEXT is set and overrides the current context")
	}
	return nil
}

// printClaims prints each value as --claim takes it.
func printClaims(s *iostreams.Streams, token sealed.Secret) error {
	set, err := claims.OfToken(string(token.Reveal()))
	if err != nil {
		return fmt.Errorf("token: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(set)) {
		for _, value := range set[name] {
			if err := s.Println("%s", iostreams.Printable(strings.ReplaceAll(name+"="+value, "\n", " "))); err != nil {
				return err
			}
		}
	}
	return nil
}

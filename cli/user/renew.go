package user

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/contextstore"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func renew(s *iostreams.Streams) *cli.Command {
	return &cli.Command{
		Name:      "renew",
		Usage:     "renew the certificate of a user (default: that of the current context)",
		ArgsUsage: "[USER]",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "if-due", Usage: "also succeed if the certificate of the current context is too new to be renewed"},
			ttlFlag("unchanged"), outputFlag(), conn.TimeoutFlag(conn.AnswerTimeout),
		},
		Before: func(c *cli.Context) error {
			switch {
			case c.Args().Len() > 1:
				return iostreams.UsageError("user renew: want at most one user")
			case c.Args().Present() && c.Bool("if-due"):
				return iostreams.UsageError("user renew: --if-due is for the current context and takes no user name")
			case !c.Args().Present() && (c.IsSet("ttl") || c.IsSet("output")):
				return iostreams.UsageError("user renew: --ttl and --output need a user name; without one, the new certificate stays in the current context")
			}
			return nil
		},
		Action: conn.With(s, func(ctx context.Context, c *cli.Context, api *conn.Conn) error {
			if c.Args().Present() {
				return reissue(ctx, c, api)
			}
			return renewOwn(ctx, c, api)
		}),
	}
}

// reissue issues a new certificate that replaces the user's current one.
func reissue(ctx context.Context, c *cli.Context, api *conn.Conn) error {
	key, csr, err := generateKey()
	if err != nil {
		return err
	}
	out, err := openOutput(api.Streams(), c.String("output"))
	if err != nil {
		return err
	}
	defer out.close()
	resp, err := conn.Change(ctx, api, controlv1.ControlClient.ReissueUser, &controlv1.ReissueUserRequest{
		RequestId: conn.RequestID(), Ref: c.Args().First(), Ttl: int64(c.Duration("ttl")), Csr: csr,
	})
	if err != nil {
		return err
	}
	return out.write(resp.GetIssued(), key)
}

// renewOwn renews the certificate of the current context.
func renewOwn(ctx context.Context, c *cli.Context, api *conn.Conn) error {
	s := api.Streams()
	name, err := conn.SelectedContext(c, s)
	if err != nil {
		return err
	}
	if contextstore.IsLocal(name) {
		return iostreams.WithHint(iostreams.UsageError("user renew: the current context has no certificate"),
			"name the user: ctl user renew USER -o FILE")
	}
	next, err := Renew(ctx, api, name)
	if c.Bool("if-due") && rpc.IsEarlyRenewal(err) {
		next, err = contextstore.Open(s.Getenv).Get(name)
	}
	if rpc.IsEarlyRenewal(err) {
		return iostreams.WithHint(err, rpc.HintOf(err)+"; a script that renews in each run can use: ctl user renew --if-due")
	}
	if err != nil {
		return err
	}
	return s.Println("%s", next.Credential.Identity.NotAfter.UTC().Format(time.RFC3339))
}

// Renew renews the certificate of the named context, which api authenticates with, and
// returns the context. It stores the roots and the new key before it requests the certificate.
// After a lost response, the next connection with the context fetches the certificate with them.
func Renew(ctx context.Context, api *conn.Conn, name string) (*contextstore.Context, error) {
	before, _ := api.Context()
	if err := conn.PrepareRenewal(ctx, api); err != nil {
		return nil, err
	}
	if now, _ := api.Context(); now != nil && now.Credential.Identity.Generation != before.Credential.Identity.Generation {
		return now, nil // connecting has finished an earlier renewal
	}
	store := contextstore.Open(api.Streams().Getenv)
	who, err := store.Get(name)
	if err != nil {
		return nil, err
	}
	key, err := store.PendingKey(name)
	if err != nil {
		return nil, err
	}
	csr, err := ca.NewCSR(key)
	if err != nil {
		return nil, err
	}
	resp, err := conn.Change(ctx, api, controlv1.ControlClient.RenewUser, &controlv1.RenewUserRequest{RequestId: conn.RequestID(), Csr: csr})
	if rpc.IsEarlyRenewal(err) { // a key that waits on disk for days would give its copies the next certificate
		return nil, errors.Join(err, store.RemovePendingKey(name))
	}
	if err != nil {
		return nil, err
	}
	next, err := who.Renewed(resp.GetIssued(), key, time.Now())
	if err != nil {
		return nil, err
	}
	if err := store.Replace(name, next); err != nil {
		return nil, err
	}
	if !who.ImportedAt.IsZero() {
		api.Streams().Info("context %s has a new certificate, and the file from which it was imported no longer works", name)
	}
	warnIfShortened(api.Streams(), next, resp.GetIssued().GetUser())
	return next, nil
}

// lifetimeRounding is the difference between a certificate's lifetime and its user's ttl that needs no warning. An external CA rounds
// its times to minutes.
const lifetimeRounding = 2 * time.Minute

// warnIfShortened warns if a new certificate expires before the ttl of its user has passed.
func warnIfShortened(s *iostreams.Streams, who *contextstore.Context, u *modelv1.User) {
	until := who.Credential.Identity.NotAfter
	life, wanted := until.Sub(time.Unix(0, u.GetCurrent().GetIssuedAt())), time.Duration(u.GetTtl())
	if u.GetLogin() == nil && life < wanted-lifetimeRounding {
		s.Warn(fmt.Sprintf("the certificate of user %s lasts only %v instead of %v, until %s; an external CA sets the lifetime in its profile skep-user, and no certificate outlasts its root",
			who.Name(), life.Round(time.Minute), wanted, until.UTC().Format(time.RFC3339)))
	}
}

// EnsureSignedBy returns the named context with a certificate signed by root, the next root CA.
// It renews the certificate unless another command has already done so.
func EnsureSignedBy(ctx context.Context, api *conn.Conn, name string, root ca.Digest) (*contextstore.Context, error) {
	store := contextstore.Open(api.Streams().Getenv)
	if who, err := store.Get(name); err != nil || who.Credential.SignedBy(root) {
		return who, err
	}
	next, err := Renew(ctx, api, name)
	if err == nil {
		return next, nil
	}
	// If two commands renew at the same time, the managers refuse one of them.
	if who, gerr := store.Get(name); gerr == nil && who.Credential.SignedBy(root) {
		return who, nil
	}
	return nil, err
}

package machine

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/ca"
	"github.com/skep-project/skep/cli/conn"
	"github.com/skep-project/skep/cli/formatter"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/internal/lazy"
	"github.com/skep-project/skep/internal/wait"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// tokenLife is the time for which the token of a host is valid.
const tokenLife = 10 * time.Minute

const verdictAccepted = modelv1.TokenVerdict_TOKEN_VERDICT_UNSPECIFIED

// A joining is the step that lets one host join.
type joining struct {
	*addition
	host       *host
	nodeLabels map[string]string

	tokenID string // empty until the token exists
}

func (j *joining) join(ctx context.Context) error {
	token, err := j.createToken(ctx)
	if err != nil {
		return err
	}
	// "ctl swarm join" waits until the node is accepted.
	var id string
	both, bothCtx := errgroup.WithContext(ctx)
	both.Go(func() error {
		_, err := j.host.shell.run(bothCtx, j.host.ctl(joinArgs(j.managers)...), strings.NewReader(token.Reveal()))
		return err
	})
	both.Go(func() (err error) {
		id, err = j.accept(bothCtx)
		return err
	})
	if err := both.Wait(); err != nil {
		return j.explain(ctx, err)
	}
	return j.await(ctx, j.host, func() (_ string, err error) {
		j.host.node, err = j.getNode(ctx, id)
		return notReady(j.host.node, j.role == modelv1.Role_ROLE_MANAGER), err
	})
}

func joinArgs(managers []string) []string {
	return append([]string{"swarm", "join", "--token-file", "-", "--"}, managers...)
}

// cancelRequest ends the request to join that a ctl has left when it was killed. The rejection also ends its "ctl swarm join".
func (j *joining) cancelRequest(ctx context.Context) error {
	swarm := j.host.facts.daemon.Swarm
	old, _ := j.getNode(ctx, swarm.NodeID) // without an answer, the request expires by itself
	if old.GetNode().GetMembership() == modelv1.Membership_MEMBERSHIP_PENDING && fingerprint(old.GetNode().GetEnrolmentKey()) == swarm.PendingFingerprint {
		if _, err := j.api.RejectNode(ctx, &controlv1.RejectNodeRequest{RequestId: conn.RequestID(), Ref: idOf(old)}); err != nil {
			return err
		}
	}
	return j.host.leave(ctx)
}

var patternCharacter = lazy.Regexp(`[*?[\\]`)

// createToken creates a token for one use by a host of this name, whose node then waits for accept.
func (j *joining) createToken(ctx context.Context) (ca.Token, error) {
	secret := ca.NewTokenSecret()
	hash := sha256.Sum256(secret.Reveal())
	resp, err := j.api.CreateToken(context.WithoutCancel(ctx), &controlv1.CreateTokenRequest{ // undo needs the answer
		RequestId: conn.RequestID(), SecretHash: hash[:], Role: j.role, Ttl: int64(tokenLife), Uses: 1, Approve: true,
		Name: patternCharacter().ReplaceAllString(j.host.facts.daemon.Name, `\$0`), Labels: j.nodeLabels, Description: "ctl machine add " + j.host.name,
	})
	if err != nil {
		return ca.Token{}, err
	}
	j.tokenID = formatter.ID(resp.GetToken().GetId())
	root, err := ca.DigestFromBytes(resp.GetToken().GetRoot())
	return ca.Token{Digest: root, Secret: secret, FIPS: resp.GetFips()}, err
}

// use returns the use of the token, or nil.
func (j *joining) use(ctx context.Context) (*modelv1.TokenUse, error) {
	resp, err := j.api.GetToken(ctx, &controlv1.GetTokenRequest{Ref: j.tokenID})
	if used := resp.GetToken().GetUsed(); len(used) > 0 {
		return used[0], nil
	}
	return nil, err
}

// accept waits until the token is used and the host shows its key. It accepts the node if it has that key, and returns its id.
func (j *joining) accept(ctx context.Context) (string, error) {
	var use *modelv1.TokenUse
	err := j.await(ctx, j.host, func() (_ string, err error) {
		if use, err = j.use(ctx); use == nil {
			return "the host has not reached a manager yet", err
		}
		return "", nil
	})
	for err == nil {
		var info daemonInfo
		switch info, err = j.host.info(ctx); {
		case err != nil:
		case info.Swarm.PendingFingerprint == "" && info.Swarm.NodeID == formatter.ID(use.GetNode()): // an operator was faster
			return info.Swarm.NodeID, nil
		case info.Swarm.PendingFingerprint == "":
			if !wait.Sleep(ctx, j.s.Poll) {
				err = ctx.Err()
			}
		case info.Swarm.PendingFingerprint != fingerprint(use.GetKey()):
			err = foreignKeyError(use)
		default:
			id := formatter.ID(use.GetNode())
			j.host.status.explain("the node is accepted, and starts")
			_, err = j.api.AcceptNode(ctx, &controlv1.AcceptNodeRequest{RequestId: conn.RequestID(), Ref: id})
			return id, err
		}
	}
	return "", err
}

func fingerprint(digest []byte) string {
	key, err := ca.DigestFromBytes(digest)
	if err != nil {
		return ""
	}
	return key.Fingerprint()
}

var errForeignKey = errors.New("its token was used with a key that the host has not shown")

func foreignKeyError(use *modelv1.TokenUse) error {
	return iostreams.WithHint(fmt.Errorf("%w, from %s", errForeignKey, use.GetFrom()),
		"that key was not accepted; if the address is another one than the host's, somebody can read what ssh sends to the host")
}

// explain returns the reason of a failed join. The host only learns that its token is used up.
func (j *joining) explain(ctx context.Context, err error) error {
	use, _ := j.use(ctx) // without an answer, err is all that is known
	if errors.Is(err, errForeignKey) || use.GetVerdict() != modelv1.TokenVerdict_TOKEN_VERDICT_PENDING {
		return err
	}
	if info, infoErr := j.host.info(ctx); infoErr != nil || info.Swarm.PendingFingerprint == fingerprint(use.GetKey()) {
		return err
	}
	return foreignKeyError(use)
}

// undo revokes the token first, which also rejects a node that waits. So no node appears after undo has looked for one.
func (j *joining) undo(ctx context.Context) error {
	if j.tokenID == "" {
		return nil
	}
	if _, err := j.api.RevokeToken(ctx, &controlv1.RevokeTokenRequest{RequestId: conn.RequestID(), Ref: j.tokenID}); err != nil {
		return err
	}
	use, err := j.use(ctx)
	if err != nil {
		return err
	}
	id := formatter.ID(use.GetNode())
	accepted := use != nil && use.GetVerdict() == verdictAccepted
	if accepted && j.role == modelv1.Role_ROLE_MANAGER {
		if err := j.demote(ctx, j.host, id); err != nil && !errdefs.IsNotFound(err) {
			return err
		}
	}
	err = j.host.leave(ctx)
	if accepted { // also if the host is gone
		if removeErr := j.removeNode(ctx, id); removeErr != nil {
			return errors.Join(err, removeErr)
		}
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errNotLeft, err)
	}
	return nil
}

// errNotLeft means that the swarm has no node for a host, which can still have the files of one.
var errNotLeft = errors.New("the host has not left")

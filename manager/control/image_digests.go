package control

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/distribution/reference"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/swarmcheck"
	"github.com/skep-project/skep/manager/store"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// maxDigestQueries limits the questions of one check of the swarm. Further digests are reported as not checked.
const maxDigestQueries = 200

// A digestQuery asks a registry whether it has a digest, for all services with the same login and team.
type digestQuery struct {
	image reference.Canonical
	auth  *modelv1.RegistryAuth
	// team is empty if the services have none.
	team string
	// digests get the answer.
	digests []*swarmcheck.Digest
}

// findDigests asks the registries about the digests, and stores the answers in them. It takes at most proofTimeout.
func (s *Server) findDigests(ctx context.Context, snap *store.Snapshot, digests []swarmcheck.Digest) {
	ctx, stop := context.WithTimeoutCause(ctx, proofTimeout, fmt.Errorf("no answer within %v", proofTimeout))
	defer stop()
	byRegistry := map[string][]*digestQuery{}
	for _, q := range digestQueries(snap, digests) {
		byRegistry[reference.Domain(q.image)] = append(byRegistry[reference.Domain(q.image)], q)
	}
	var registries sync.WaitGroup
	for _, queries := range byRegistry { // each has its own queue, so that a silent registry does not delay the others
		registries.Go(func() {
			var running errgroup.Group
			running.SetLimit(maxRegistryQueries)
			for _, q := range queries {
				running.Go(func() error {
					q.answer(s.findDigest(ctx, q))
					return nil
				})
			}
			_ = running.Wait() // the digests contain the failures
		})
	}
	registries.Wait()
}

// digestQueries returns the queries for the digests. A digest for which the manager may not ask gets a failure instead.
func digestQueries(snap *store.Snapshot, digests []swarmcheck.Digest) (queries []*digestQuery) {
	for i := range digests {
		d := &digests[i]
		team, auth := snap.TeamOfService(id.Of(d.Service.GetId())).GetSpec().GetName(), authFor(d.Service, d.Image.String())
		if team != "" {
			if d.Failure = checkTeamMayAsk(snap.Cluster().GetImageTrust(), d.Image); d.Failure != nil {
				continue
			}
		}
		same := slices.IndexFunc(queries, func(q *digestQuery) bool {
			isSameImage := q.image.Digest() == d.Image.Digest() && q.image.Name() == d.Image.Name()
			return isSameImage && q.team == team && proto.Equal(q.auth, auth)
		})
		switch {
		case same >= 0:
			queries[same].digests = append(queries[same].digests, d)
		case len(queries) == maxDigestQueries:
			d.Failure = fmt.Errorf("the check asks for at most %d digests", maxDigestQueries)
		default:
			queries = append(queries, &digestQuery{d.Image, auth, team, []*swarmcheck.Digest{d}})
		}
	}
	return queries
}

// findDigest returns nil if the registry has the digest.
func (s *Server) findDigest(ctx context.Context, q *digestQuery) error {
	if s.cfg.FindImage == nil {
		return errors.New("this manager has no container runtime that asks registries")
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if q.team != "" { // an admin runs the check, but the team has chosen the registry
		ctx = rpc.WithTeams(ctx, []string{q.team})
	}
	_, err := s.cfg.FindImage(ctx, q.image, q.auth, false)
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// answer stores the result of findDigest in the digests of q.
func (q *digestQuery) answer(err error) {
	for _, d := range q.digests {
		if d.IsMissing = err != nil && phrase.IsMissingImage(err.Error()); !d.IsMissing {
			d.Failure = err
		}
	}
}

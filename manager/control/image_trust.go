package control

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/containerd/errdefs"
	"github.com/distribution/reference"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/imagetrust"
	"github.com/skep-project/skep/internal/phrase"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/display"
	"github.com/skep-project/skep/manager/control/lookup"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// UpdateImageTrust changes the rules for images. It stops no task.
func (s *Server) UpdateImageTrust(ctx context.Context, msg *controlv1.UpdateImageTrustRequest) (*controlv1.UpdateImageTrustResponse, error) {
	if err := s.checkVerifier(ctx, msg); err != nil {
		return nil, err
	}
	resp := &controlv1.UpdateImageTrustResponse{}
	_, err := s.change(ctx, msg, func(*store.Snapshot) (id.ID, error) { return id.ID{}, nil }, func(tx *store.Tx, _ id.ID) error {
		c, err := cluster(tx.Snapshot)
		if err != nil {
			return err
		}
		next, err := changedTrust(c.GetImageTrust(), msg)
		if err != nil {
			return err
		}
		if resp.Warnings, err = checkTrustChange(tx.Snapshot, next, msg.GetForce()); err != nil {
			return err
		}
		if warning := imagetrust.Surprise(c.GetImageTrust(), next, cmp.Or(msg.GetAdd(), msg.GetRemove())); warning != "" {
			resp.Warnings = append(resp.Warnings, warning)
		}
		if proto.Equal(next, c.GetImageTrust()) {
			return nil
		}
		c = proto.CloneOf(c)
		c.ImageTrust = next
		return errors.Join(tx.PutCluster(c), tx.RenewAdmissionRules())
	})
	return resp, err
}

// checkVerifier returns an error if this manager could not verify with a new root or for a new identity.
func (s *Server) checkVerifier(ctx context.Context, msg *controlv1.UpdateImageTrustRequest) error {
	root := msg.GetSigstoreRoot()
	if len(root) == 0 && !imagetrust.HasIdentity(msg.GetAdd()) {
		return nil
	}
	if len(root) > imagetrust.MaxRootBytes {
		return rpc.Errorf(errdefs.ErrInvalidArgument, "a root of Sigstore with %d bytes: want at most %d", len(root), imagetrust.MaxRootBytes)
	}
	switch err := s.verifyIdentities(ctx, root, nil); {
	case errdefs.IsInvalidArgument(err):
		return rpc.Refuse(rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err), `want a trusted_root.json, as "cosign trusted-root create" writes it`)
	case err != nil:
		return rpc.Errorf(errdefs.ErrFailedPrecondition, "the leader cannot verify identities: %v", err)
	}
	return nil
}

func changedTrust(old *modelv1.ImageTrust, msg *controlv1.UpdateImageTrustRequest) (next *modelv1.ImageTrust, err error) {
	switch change := msg.GetChange().(type) {
	case *controlv1.UpdateImageTrustRequest_Add:
		next, err = imagetrust.Add(old, change.Add)
	case *controlv1.UpdateImageTrustRequest_Remove:
		next, err = imagetrust.Remove(old, change.Remove)
	case *controlv1.UpdateImageTrustRequest_Enforce:
		next, err = imagetrust.Enforce(old, change.Enforce)
	case *controlv1.UpdateImageTrustRequest_SigstoreRoot:
		next = imagetrust.WithRoot(old, change.SigstoreRoot)
	default:
		err = errors.New("rules for images: this version does not know the kind of the change")
	}
	switch {
	case errors.Is(err, imagetrust.ErrNoRule):
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "%v", err), "list the rules with: ctl image trust ls")
	case err != nil:
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "%v", err)
	}
	return next, nil
}

// checkTrustChange names the services that would have an untrusted image with the next rules. It refuses them if they begin to
// break enforced rules, unless force is true.
func checkTrustChange(snap *store.Snapshot, next *modelv1.ImageTrust, force bool) (warnings []string, err error) {
	old := snap.Cluster().GetImageTrust()
	var untrusted, newlyRefused []string
	for svc := range snap.Services() {
		if svc.GetRemoving() || lookup.TrustsImages(snap, next, svc) {
			continue
		}
		if untrusted = append(untrusted, svc.GetSpec().GetName()); !old.GetEnforce() || lookup.TrustsImages(snap, old, svc) {
			newlyRefused = append(newlyRefused, svc.GetSpec().GetName())
		}
	}
	hint := `"ctl image trust check" looks for their signatures; --force makes the change anyway, and their tasks keep running`
	if !bytes.Equal(old.GetSigstoreRoot(), next.GetSigstoreRoot()) {
		hint = `their proofs are of the present root: repeat the command with --force, which stops no task, and then run "ctl image trust check"`
	}
	switch {
	case next.GetEnforce() && len(newlyRefused) > 0 && !force:
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "the enforced rules would not trust the images of %s", display.ServiceNames(newlyRefused)), hint)
	case len(untrusted) > 0:
		return []string{fmt.Sprintf(`the images of %s are not trusted; "ctl image trust check" asks their registries`, display.ServiceNames(untrusted))}, nil
	}
	return nil, nil
}

// CheckImages asks the registries about one image, or about those of a service, and stores the new proofs of the service.
func (s *Server) CheckImages(ctx context.Context, msg *controlv1.CheckImagesRequest) (*controlv1.CheckImagesResponse, error) {
	snap := s.snapshot()
	trust := snap.Cluster().GetImageTrust()
	if len(trust.GetRules()) == 0 {
		return nil, rpc.Refuse(rpc.Errorf(errdefs.ErrFailedPrecondition, "the swarm has no rules for images"), "an admin can add one: ctl image trust add PATTERN")
	}
	if msg.GetService() != "" {
		return s.checkServiceImages(ctx, snap, msg)
	}
	image, err := reference.ParseNormalizedNamed(msg.GetImage())
	if err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "image %q: %v", faults.Truncate(msg.GetImage()), err)
	}
	image = reference.TagNameOnly(image)
	var answer imageAnswer
	if needsRegistry(imagetrust.Judge(trust, image, nil)) {
		answer = s.askRegistry(ctx, trust, imageQuery{image, msg.GetRegistryAuth()})
	}
	if pinned, err := reference.ParseNormalizedNamed(answer.pinned); err == nil {
		image = pinned
	}
	proofs, _ := imagetrust.WithProof(nil, answer.proof)
	v := answer.explain(imagetrust.Judge(trust, image, proofs))
	v.Reason = phrase.WithoutService(v.Reason)
	return &controlv1.CheckImagesResponse{Verdicts: []*controlv1.ImageVerdict{display.ImageVerdict(image, v)}}, nil
}

func (s *Server) checkServiceImages(ctx context.Context, snap *store.Snapshot, msg *controlv1.CheckImagesRequest) (*controlv1.CheckImagesResponse, error) {
	svc, err := lookup.Service(snap, msg.GetService())
	if err != nil {
		return nil, err
	}
	trust, images := snap.Cluster().GetImageTrust(), lookup.RunningImages(snap, svc)
	queries := make([]imageQuery, len(images))
	for i, image := range images {
		if imagetrust.Judge(trust, image, svc.GetImageProofs()).Incomplete {
			queries[i] = imageQuery{image, authFor(svc, image.String())}
		}
	}
	resp, proofs := &controlv1.CheckImagesResponse{}, svc.GetImageProofs()
	var added []*modelv1.ImageProof
	for i, answer := range s.askRegistries(ctx, trust, queries) {
		var changed bool
		if proofs, changed = imagetrust.WithProof(proofs, answer.proof); changed {
			added = append(added, answer.proof)
		}
		resp.Verdicts = append(resp.Verdicts, display.ImageVerdict(images[i], answer.explain(imagetrust.Judge(trust, images[i], proofs))))
	}
	if len(added) == 0 {
		return resp, nil
	}
	_, err = s.change(ctx, msg, func(*store.Snapshot) (id.ID, error) { return id.Of(svc.GetId()), nil }, func(tx *store.Tx, x id.ID) error {
		if tx.Service(x) == nil {
			return lookup.NotFound("service", msg.GetService())
		}
		a := newAdmission(tx, x, imageCheck)
		a.proofs = added
		return a.admit()
	})
	return resp, err
}

// maxRegistryQueries limits the queries of one request that run at the same time. The others wait.
const maxRegistryQueries = 16

// askRegistries returns the answer to each query, and sends equal queries once.
func (s *Server) askRegistries(ctx context.Context, trust *modelv1.ImageTrust, queries []imageQuery) []imageAnswer {
	answers, first := make([]imageAnswer, len(queries)), make([]int, len(queries))
	byImage := map[string]int{}
	var running errgroup.Group
	running.SetLimit(maxRegistryQueries)
	for i, q := range queries {
		if first[i] = i; q.image == nil {
			continue
		}
		if j, asked := byImage[q.image.String()]; asked && proto.Equal(queries[j].auth, q.auth) {
			first[i] = j
			continue
		}
		byImage[q.image.String()] = i
		running.Go(func() error {
			answers[i] = s.askRegistry(ctx, trust, q)
			return nil
		})
	}
	_ = running.Wait() // the answers contain the failures
	for i, j := range first {
		answers[i] = answers[j]
	}
	return answers
}

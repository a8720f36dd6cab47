package control

import (
	"bytes"
	"context"
	"crypto/sha256"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func asRoot(t *testing.T) context.Context {
	t.Helper()
	return rpc.WithCaller(t.Context(), rpc.Caller{Kind: rpc.User, User: "uid:0", Local: true})
}

func tokenRequest(n byte) *controlv1.CreateTokenRequest {
	hash := sha256.Sum256([]byte{n})
	return &controlv1.CreateTokenRequest{RequestId: bytes.Repeat([]byte{n}, 16), SecretHash: hash[:], Role: worker}
}

func TestCreateTokenIsIdempotentAndHidesTheHash(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	req := tokenRequest(1)
	made, err := w.CreateToken(asRoot(t), req)
	if err != nil {
		t.Fatal(err)
	}
	jt := made.GetToken()
	if ttl := jt.GetExpiresAt() - jt.GetMeta().GetCreatedAt(); jt.GetUses() != 1 || ttl < int64(defaultTokenTTL) || jt.GetSecretHash() != nil ||
		jt.GetCreatedBy() != "user:uid:0" || made.GetAddress() != "dev01:2377" || len(jt.GetRoot()) != 32 {
		t.Errorf("created token = %v, want defaults and no hash", made)
	}
	again, err := w.CreateToken(asRoot(t), req)
	if err != nil || !bytes.Equal(again.GetToken().GetId(), jt.GetId()) || w.snapshot().CountTokens() != 1 {
		t.Errorf("retry: got %v, error %v; want the same token", again, err)
	}
	got, err := w.GetToken(t.Context(), &controlv1.GetTokenRequest{Ref: id.Of(jt.GetId()).Short()})
	if err != nil || got.GetToken().GetSecretHash() != nil {
		t.Errorf("GetToken = %v, %v; want no hash", got, err)
	}
	list, err := w.ListTokens(t.Context(), nil)
	if err != nil || len(list.GetTokens()) != 1 || list.GetTokens()[0].GetSecretHash() != nil {
		t.Errorf("ListTokens = %v, %v; want one token without its hash", list, err)
	}
}

func TestOneErrorReportsAllFaultsOfAToken(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	req := tokenRequest(1)
	req.Role, req.Ttl, req.Uses, req.SecretHash = 0, -1, 1001, []byte("short")
	req.Name, req.From, req.Description = "web-[", []string{"10.0.0.1/8", "nowhere"}, "\x1b[2J"
	_, err := w.CreateToken(asRoot(t), req)
	for _, want := range []string{"secret hash of 5 bytes", "role:", "ttl -1ns", "uses 1001", `name "web-["`, `from "10.0.0.1/8"`, `from "nowhere"`, "description:"} {
		if !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want InvalidArgument with %q", err, want)
		}
	}
	if w.snapshot().CountTokens() != 0 {
		t.Error("a refused request created a token")
	}
}

// newPendingNode creates a join token and a node that waits for approval with it.
func (w *world) newPendingNode(n byte) (ref string) {
	w.Helper()
	made, err := w.CreateToken(asRoot(w.T), tokenRequest(n))
	if err != nil {
		w.Fatal(err)
	}
	jt := w.snapshot().Token(id.Of(made.GetToken().GetId()))
	used := &modelv1.JoinToken{Id: jt.GetId(), SecretHash: jt.GetSecretHash(), Role: jt.GetRole(), Uses: jt.GetUses(), ExpiresAt: jt.GetExpiresAt(),
		Used: []*modelv1.TokenUse{{Node: num(n).Bytes(), Hostname: "new", Verdict: modelv1.TokenVerdict_TOKEN_VERDICT_PENDING}}}
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutToken{PutToken: used}},
		&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: &modelv1.Node{Id: num(n).Bytes(), TokenHash: jt.GetSecretHash(),
			Membership: membershipPending, Spec: &modelv1.NodeSpec{Role: worker}, Role: worker}}})
	return num(n).String()
}

func (w *world) verdict(n byte) modelv1.TokenVerdict {
	hash := sha256.Sum256([]byte{n})
	return w.snapshot().TokenByHash(hash[:]).GetUsed()[0].GetVerdict()
}

func TestAPendingNodeIsAcceptedOrRejectedOnce(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	id := func(n byte) []byte { return bytes.Repeat([]byte{n}, 16) }
	in, out := w.newPendingNode(50), w.newPendingNode(51)
	for try, unchanged := range []bool{false, true} {
		resp, err := w.AcceptNode(asRoot(t), &controlv1.AcceptNodeRequest{RequestId: id(byte(100 + try)), Ref: in})
		if err != nil || resp.GetUnchanged() != unchanged {
			t.Errorf("accept, attempt %d: got %v, error %v", try, resp, err)
		}
		no, err := w.RejectNode(asRoot(t), &controlv1.RejectNodeRequest{RequestId: id(byte(110 + try)), Ref: out})
		if err != nil || no.GetUnchanged() != unchanged {
			t.Errorf("reject, attempt %d: got %v, error %v", try, no, err)
		}
	}
	if n := w.snapshot().Node(num(50)); n.GetMembership() != membershipAccepted || n.GetCurrent() != nil || w.verdict(50) != 0 {
		t.Errorf("accepted node = %v, want accepted without a certificate", n)
	}
	if w.snapshot().Node(num(51)) != nil || w.verdict(51) != modelv1.TokenVerdict_TOKEN_VERDICT_REJECTED {
		t.Error("the rejected node still exists, or its token has no verdict")
	}
	if _, err := w.RejectNode(asRoot(t), &controlv1.RejectNodeRequest{RequestId: id(120), Ref: in}); !errdefs.IsFailedPrecondition(err) {
		t.Errorf("reject an accepted node: got error %v, want FailedPrecondition", err)
	}
}

func TestRevokingATokenRejectsPendingNodes(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.newPendingNode(50)
	hash := sha256.Sum256([]byte{50})
	jt := w.snapshot().TokenByHash(hash[:])
	for n := range byte(2) { // a second revocation changes nothing
		req := &controlv1.RevokeTokenRequest{RequestId: bytes.Repeat([]byte{90 + n}, 16), Ref: id.Of(jt.GetId()).String()}
		if _, err := w.RevokeToken(asRoot(t), req); err != nil {
			t.Fatal(err)
		}
	}
	jt = w.snapshot().TokenByHash(hash[:])
	if jt.GetEnd() != modelv1.TokenEnd_TOKEN_END_REVOKED || w.verdict(50) != modelv1.TokenVerdict_TOKEN_VERDICT_REJECTED || w.snapshot().Node(num(50)) != nil {
		t.Errorf("revoked token = %v, want its pending node rejected and deleted", jt)
	}
}

func TestStandingTokensAreDisabledAndEnabled(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	set := func(n byte, off bool) {
		t.Helper()
		resp, err := w.UpdateCluster(asRoot(t), &controlv1.UpdateClusterRequest{RequestId: bytes.Repeat([]byte{n}, 16),
			Spec: &modelv1.ClusterSpec{NoStandingTokens: off}})
		if c := resp.GetCluster(); err != nil || c.GetWorkerToken() != nil || c.GetPreviousWorkerToken() != nil {
			t.Fatalf("UpdateCluster = %v, %v; want no tokens", resp, err)
		}
	}
	old := w.snapshot().Cluster().GetWorkerToken()
	set(1, true)
	if c := w.snapshot().Cluster(); c.GetWorkerToken() != nil || c.GetManagerToken() != nil {
		t.Error("the default join tokens still exist after they were disabled")
	}
	_, err := w.GetJoinToken(t.Context(), &controlv1.GetJoinTokenRequest{Role: worker})
	if !errdefs.IsFailedPrecondition(err) || !strings.Contains(rpc.HintOf(err), "token create") {
		t.Errorf("GetJoinToken without default join tokens: got error %v (hint %q), want FailedPrecondition", err, rpc.HintOf(err))
	}
	if _, err := w.RotateJoinToken(asRoot(t), &controlv1.RotateJoinTokenRequest{RequestId: bytes.Repeat([]byte{7}, 16), Role: worker}); !errdefs.IsFailedPrecondition(err) {
		t.Errorf("RotateJoinToken without default join tokens: got error %v, want FailedPrecondition", err)
	}
	set(2, false)
	if c := w.snapshot().Cluster(); len(c.GetWorkerToken()) == 0 || len(c.GetManagerToken()) == 0 || bytes.Equal(c.GetWorkerToken(), old) {
		t.Error("the default join tokens are missing or unchanged after they were enabled again")
	}
}

func TestAManualTokenRotationRevokesTheOldTokenAtOnce(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	c := w.snapshot().Cluster()
	w.Do(&logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: c.GetId(), Spec: c.GetSpec(), Root: c.GetRoot(),
		WorkerToken: []byte("a"), PreviousWorkerToken: []byte("b"), ManagerToken: []byte("c"), PreviousManagerToken: []byte("d"), PreviousUntil: 1 << 62}}})
	if _, err := w.RotateJoinToken(asRoot(t), &controlv1.RotateJoinTokenRequest{RequestId: bytes.Repeat([]byte{7}, 16), Role: worker}); err != nil {
		t.Fatal(err)
	}
	if c := w.snapshot().Cluster(); c.GetPreviousWorkerToken() != nil || !bytes.Equal(c.GetPreviousManagerToken(), []byte("d")) {
		t.Errorf("previous tokens = %q and %q, want only that for managers", c.GetPreviousWorkerToken(), c.GetPreviousManagerToken())
	}
}

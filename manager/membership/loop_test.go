package membership

import (
	"context"
	"errors"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// slowTransfer is a group in which a transfer of leadership fails after meanwhile has run.
type slowTransfer struct {
	*group
	meanwhile func()
}

func (s slowTransfer) TransferLeadership(context.Context, string) error {
	s.meanwhile()
	return errors.New("the transfer timed out")
}

func TestARoundDecidesAnewAfterASlowFailure(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for n := byte(2); n <= 3; n++ {
		f.node(n, modelv1.Role_ROLE_MANAGER)
		f.addLearner(n, uint64(n)*11)
		f.group.learners[0].CaughtUp = true
		f.round(t.Context())
	}
	f.node(1, modelv1.Role_ROLE_WORKER)
	f.node(2, modelv1.Role_ROLE_WORKER)
	f.cfg.Group = slowTransfer{f.group, func() { f.node(2, modelv1.Role_ROLE_MANAGER) }}
	f.round(t.Context())
	if s := f.store.Snapshot(); s.Member(22) == nil {
		t.Errorf("node 2 is to be %v, but its member was removed; changes %q", s.Node(nodeN(2)).GetSpec().GetRole(), f.group.changes)
	}
}

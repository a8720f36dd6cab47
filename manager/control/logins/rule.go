package logins

import (
	"context"
	"maps"
	"slices"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/faults"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/rpc"
	"github.com/skep-project/skep/manager/control/teams"
	"github.com/skep-project/skep/manager/login"
	"github.com/skep-project/skep/manager/store"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// A rule beyond these limits for one issuer is refused. The issuer must fit into a log entry together with its keys.
const maxRules, maxRuleBytes = 1000, 512 << 10

// AddLoginRule adds a rule to an issuer, unless it has an equal one.
func (s *Server) AddLoginRule(ctx context.Context, msg *controlv1.AddLoginRuleRequest) (*controlv1.AddLoginRuleResponse, error) {
	asked := msg.GetRule()
	rule := &modelv1.LoginRule{
		Id: id.New().Bytes(), Claims: asked.GetClaims(), Role: asked.GetRole(), Grants: asked.GetGrants(), Secrets: teams.SortedSecrets(asked.GetSecrets()),
	}
	a, err := s.editIssuer(ctx, msg, issuerID(msg.GetRef()), func(tx *store.Tx, i *modelv1.Issuer) error {
		var f faults.List
		login.CheckRule(&f, i.GetSpec(), rule.GetClaims())
		teams.ValidateRole(&f, rule.GetRole(), rule.GetGrants())
		teams.ValidateSecrets(&f, rule.GetRole(), rule.GetSecrets())
		if err := f.Err("rule of issuer " + i.GetSpec().GetName()); err != nil || equalRule(i, rule) != nil {
			return err
		}
		if i.Rules = append(i.Rules, rule); len(i.GetRules()) > maxRules || proto.Size(&modelv1.Issuer{Rules: i.GetRules()}) > maxRuleBytes {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrResourceExhausted, "issuer %s has reached the limit of %d rules or %d KiB", i.GetSpec().GetName(), maxRules, maxRuleBytes>>10),
				"remove rules that are not needed: ctl issuer disallow "+i.GetSpec().GetName()+" RULE")
		}
		return teams.Hold(tx, rule.GetGrants())
	})
	if err != nil {
		return nil, err
	}
	i := s.cfg.DB.Snapshot().Issuer(a.Object)
	stored := equalRule(i, rule)
	if stored == nil {
		return nil, rpc.Errorf(errdefs.ErrAborted, "issuer %s: the rule was removed in the meantime", msg.GetRef())
	}
	resp := &controlv1.AddLoginRuleResponse{Id: stored.GetId()}
	if risk := teams.RuleRisk(s.cfg.DB.Snapshot(), i.GetSpec(), stored); risk != "" {
		resp.Warnings = []string{"rule " + id.Of(stored.GetId()).Short() + ": " + risk + "; a rule with --team does not"}
	}
	for _, other := range i.GetRules() {
		if other != stored && maps.Equal(other.GetClaims(), rule.GetClaims()) {
			resp.SameClaims = append(resp.SameClaims, other.GetId())
		}
	}
	return resp, nil
}

// equalRule returns the rule of an issuer that differs from r only in its id, or nil.
func equalRule(i *modelv1.Issuer, r *modelv1.LoginRule) *modelv1.LoginRule {
	r = proto.CloneOf(r)
	for _, other := range i.GetRules() {
		if r.Id = other.GetId(); proto.Equal(other, r) {
			return other
		}
	}
	return nil
}

// RemoveLoginRule removes a rule, and with it the logins that it has matched.
func (s *Server) RemoveLoginRule(ctx context.Context, msg *controlv1.RemoveLoginRuleRequest) (*controlv1.RemoveLoginRuleResponse, error) {
	_, err := s.editIssuer(ctx, msg, issuerID(msg.GetRef()), func(_ *store.Tx, i *modelv1.Issuer) error {
		at := slices.IndexFunc(i.GetRules(), func(r *modelv1.LoginRule) bool {
			x := id.Of(r.GetId())
			return msg.GetRule() == x.String() || msg.GetRule() == x.Short()
		})
		if name := i.GetSpec().GetName(); at < 0 {
			return rpc.Refuse(rpc.Errorf(errdefs.ErrNotFound, "issuer %s has no rule %.60q", name, msg.GetRule()), `"ctl issuer inspect --pretty `+name+`" lists them`)
		}
		i.Rules = slices.Delete(i.Rules, at, at+1)
		return nil
	})
	return &controlv1.RemoveLoginRuleResponse{}, err
}

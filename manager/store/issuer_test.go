package store_test

import (
	"slices"
	"testing"

	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestALoginExistsOnlyWithAllItsRules(t *testing.T) {
	t.Parallel()
	s, _, log := storetest.New()
	issuer := id.ID{1}.Bytes()
	putIssuer := func(rules ...byte) *logv1.Operation {
		i := &modelv1.Issuer{Id: issuer}
		for _, n := range rules {
			i.Rules = append(i.Rules, &modelv1.LoginRule{Id: id.ID{2, n}.Bytes()})
		}
		return &logv1.Operation{Op: &logv1.Operation_PutIssuer{PutIssuer: i}}
	}
	putLogin := func(name string, rules ...byte) *logv1.Operation {
		u := &modelv1.User{Id: id.ID{3, name[0]}.Bytes(), Name: name, Login: &modelv1.Login{Issuer: issuer}}
		for _, n := range rules {
			u.Login.Rules = append(u.Login.Rules, id.ID{2, n}.Bytes())
		}
		return &logv1.Operation{Op: &logv1.Operation_PutUser{PutUser: u}}
	}
	admin := &logv1.Operation{Op: &logv1.Operation_PutUser{PutUser: &modelv1.User{Id: id.ID{4}.Bytes(), Name: "admin"}}}
	remove := &logv1.Operation{Op: &logv1.Operation_Delete{Delete: &logv1.Delete{Kind: store.KindIssuer, Key: issuer}}}
	for i, step := range []struct {
		ops       []*logv1.Operation
		conflicts bool
		want      []string
	}{
		{[]*logv1.Operation{admin, putIssuer(1, 2), putLogin("a", 1), putLogin("b", 1, 2), putLogin("c", 2)}, false, []string{"a", "b", "c", "admin"}},
		{[]*logv1.Operation{putIssuer(1, 2, 3)}, false, []string{"a", "b", "c", "admin"}},
		{[]*logv1.Operation{putIssuer(1), putLogin("d", 2)}, true, []string{"a", "b", "c", "admin"}},
		{[]*logv1.Operation{putLogin("d")}, true, []string{"a", "b", "c", "admin"}},
		{[]*logv1.Operation{putIssuer(1)}, false, []string{"a", "admin"}},
		{[]*logv1.Operation{remove}, false, []string{"admin"}},
		{[]*logv1.Operation{putLogin("a", 1)}, true, []string{"admin"}},
	} {
		err := log.Do(step.ops...)
		var got []string
		for u := range s.Snapshot().Users() {
			got = append(got, u.GetName())
		}
		if logins := s.Snapshot().CountLogins(); (err != nil) != step.conflicts || !slices.Equal(got, step.want) || logins != len(got)-1 {
			t.Fatalf("step %d: error %v, users %q, %d logins; want %q", i, err, got, logins, step.want)
		}
	}
}

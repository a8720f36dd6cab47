package events_test

import (
	"context"
	"strings"
	"testing"

	"github.com/skep-project/skep/manager/control/events"
	"github.com/skep-project/skep/manager/store"
	"github.com/skep-project/skep/manager/store/storetest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAnUpdateNamesItsSettingsAndItsCause(t *testing.T) {
	t.Parallel()
	rollBack := func(svc *modelv1.Service) {
		svc.Target, svc.Update = 2, &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_ROLLBACK_STARTED}
	}
	balance := func(svc *modelv1.Service) {
		svc.Moves = []*modelv1.TaskMove{{Task: web1.Bytes(), Node: dev01.Bytes()}}
		svc.Update = &modelv1.UpdateStatus{State: modelv1.UpdateState_UPDATE_STATE_UPDATING}
	}
	for _, c := range []struct {
		who    string
		change func(*modelv1.Service)
		want   string
	}{
		{"user:anna", func(svc *modelv1.Service) { svc.Target = 2 }, "web changed=variable MODE revision.new=2"},
		{"user:anna", func(svc *modelv1.Service) { svc.Spec.Ports = []*modelv1.PublishedPort{{Published: 80}} }, "web changed=ports"},
		{"user:anna", rollBack, "web cause=rollback changed=variable MODE"},
		{"swarm", rollBack, "web automatic=true cause=rollback"},
		{"user:anna", balance, "web cause=balance"},
		{"swarm", balance, "web automatic=true cause=balance"},
	} {
		s, db, log := storetest.New()
		w := &world{T: t, log: log, store: s, buffer: &events.Buffer{}}
		s.Observe(w.buffer)
		second := revision(2, "nginx:1")
		second.GetPutRevision().Template.Container.Env = []string{"MODE=hunter2"}
		w.do(revision(1, "nginx:1"), second, putService(unchanged))
		w.next()
		db.Attribute(func(context.Context) *logv1.Initiator { return &logv1.Initiator{Who: c.who, Method: "Change"} })
		next := putService(c.change).GetPutService()
		next.Meta = s.Snapshot().Service(web).GetMeta()
		if _, err := db.Update(t.Context(), nil, func(tx *store.Tx) error { return tx.PutService(next) }); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(w.next(), "\n"); !strings.HasPrefix(got, "service update "+c.want) || strings.Contains(got, "hunter2") {
			t.Errorf("got %q, want an update with %q and no value of a variable", got, c.want)
		}
	}
}

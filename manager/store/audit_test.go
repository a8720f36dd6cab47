package store

import (
	"bytes"
	"context"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/skep-project/skep/manager/audit"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// auditedTransaction returns a transaction of one unit with alice as its initiator.
func auditedTransaction(did string, ops ...*logv1.Operation) *logv1.Transaction {
	tx := transaction(unit(ops...))
	tx.Initiator = &logv1.Initiator{Who: "user:alice", User: num(600).Bytes(), From: "10.0.0.9", Via: num(2).Bytes(), Method: did}
	return tx
}

func auditEvent(did, code string, count uint64) *logv1.AuditEvent {
	return &logv1.AuditEvent{Initiator: &logv1.Initiator{Who: "anyone", From: "10.6.6.6", Method: did}, By: num(1).Bytes(), Code: code, Reason: "join token refused", Count: count, First: 5}
}

func trail(t testing.TB, s *Store) (out []audit.Record) {
	t.Helper()
	tr := s.Snapshot().Trail()
	if err := tr.Check(); err != nil {
		t.Fatal(err)
	}
	for _, line := range tr.After(0) {
		r, err := audit.Parse(line)
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, r)
	}
	return out
}

func opCluster(history uint64) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: &modelv1.Cluster{Id: num(500).Bytes(), History: num(history).Bytes(), Spec: &modelv1.ClusterSpec{}}}}
}

func TestOnlyRequestedChangesAreInTheAuditTrail(t *testing.T) {
	t.Parallel()
	s := small(t)
	w := s.Watch(Key{Kind: KindAudit})
	defer w.Close()
	must(t, s, opCluster(501)) // the cluster's own work, as changes of tasks are
	must(t, s, opTask(task1, web, node1, 1))
	if tr := s.Snapshot().Trail(); tr.Len() != 0 {
		t.Fatalf("the trail has %d records, want none for changes by the cluster itself", tr.Len())
	}
	if changes, _ := w.Take(); len(changes) != 0 {
		t.Errorf("the watch got changes %v, want none", changes)
	}
	create := auditedTransaction("CreateService", opService(num(50), "api"), opRevision(num(50), 1), opClaim(ClaimServiceName, "api", num(50)))
	create.Request = &logv1.Request{Caller: "user:alice", Id: []byte{0xab, 0xcd}, Hash: []byte("h"), Objects: [][]byte{num(50).Bytes()}}
	again := auditedTransaction("CreateService", opService(num(51), "api"))
	again.Request = create.GetRequest()
	lost := auditedTransaction("CreateService", opService(num(52), "api"), opClaim(ClaimServiceName, "api", num(52)))
	errs := s.ApplyProto(10, 10e9, []*logv1.Transaction{create, again, lost, transaction(unit(opNode(num(9))))})
	if errs[0] != nil || errs[1] == nil || errs[2] == nil || errs[3] != nil {
		t.Fatalf("errors = %v, want the second and third transaction refused", errs)
	}
	s.ApplyProto(11, 11e9, []*logv1.Transaction{auditedTransaction("RemoveService", opDelete(KindService, num(50).Bytes())), {AuditEvents: []*logv1.AuditEvent{auditEvent("Enroll", "permission denied", 7), auditEvent("GetUnlockKey", "", 1)}}})
	got := trail(t, s)
	if len(got) != 5 {
		t.Fatalf("the trail is %+v", got)
	}
	if r := got[0]; r.Did != audit.Begin || r.Cluster != num(500).String() || r.HistoryID != num(501).String() || r.Index != 10 {
		t.Errorf("first record = %+v, want Begin with the ids of cluster and history", r)
	}
	if r := got[1]; r.Seq != 2 || r.Did != "CreateService" || r.Who != "user:alice" || r.User != num(600).String() || r.Via != num(2).String() || r.From != "10.0.0.9" ||
		r.Result != audit.Done || r.Request != "abcd" || r.At.UnixNano() != 10e9 || len(r.Objects) != 1 || !reflect.DeepEqual(r.Objects[0], audit.Object{Kind: "service", ID: num(50).String(), Name: "api", Became: "made"}) {
		t.Errorf("second record = %+v, want the creation of service api by alice", r)
	}
	if r := got[2]; r.Did != "RemoveService" || len(r.Objects) != 1 || r.Objects[0].Name != "api" {
		t.Errorf("third record = %+v, want the removal with the name of the service", r)
	}
	if r := got[3]; r.Result != audit.Refused || r.Code != "permission denied" || r.Count != 7 || r.First.UnixNano() != 5 || r.By != num(1).String() || r.Reason == "" {
		t.Errorf("fourth record = %+v, want 7 refused calls", r)
	}
	if r := got[4]; r.Result != audit.Done || r.Count != 0 || !r.First.IsZero() {
		t.Errorf("fifth record = %+v, want one allowed call", r)
	}
	if changes, reset := w.Take(); len(changes) != 2 || reset {
		t.Errorf("the watch got changes %v, want one per entry", changes)
	}
}

func TestAuditRecordsDescribeTheChange(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opCluster(501))
	node := func(n *modelv1.Node) *logv1.Operation {
		n.Id = num(40).Bytes()
		return &logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n}}
	}
	cluster := func(k *modelv1.Cluster) *logv1.Operation {
		k.Id, k.History = num(500).Bytes(), num(501).Bytes()
		return &logv1.Operation{Op: &logv1.Operation_PutCluster{PutCluster: k}}
	}
	volume := func(x uint64, v *modelv1.Volume) *logv1.Operation {
		v.Id, v.Name, v.Node = num(x).Bytes(), "db", node1.Bytes()
		return &logv1.Operation{Op: &logv1.Operation_PutVolume{PutVolume: v}}
	}
	cert := func(n byte) *modelv1.Certificate {
		return &modelv1.Certificate{Serial: []byte{0xab, n}, Generation: uint64(n)}
	}
	workerSpec := &modelv1.NodeSpec{Role: modelv1.Role_ROLE_WORKER, Availability: modelv1.Availability_AVAILABILITY_ACTIVE}
	managerSpec := &modelv1.NodeSpec{Role: modelv1.Role_ROLE_MANAGER, Availability: modelv1.Availability_AVAILABILITY_DRAIN}
	unencrypted := &modelv1.ClusterSpec{Networks: &modelv1.NetworkSettings{
		Encryption: modelv1.DataPathEncryption_DATA_PATH_ENCRYPTION_OFF, DefaultNetwork: modelv1.DefaultNetwork_DEFAULT_NETWORK_ISOLATED,
	}}
	for i, tt := range []struct {
		op   *logv1.Operation
		want string
	}{
		{node(&modelv1.Node{Spec: workerSpec, Membership: modelv1.Membership_MEMBERSHIP_PENDING}), "made, pending, to be worker"},
		{node(&modelv1.Node{Spec: workerSpec, Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED, Current: cert(1)}), "accepted, certificate ab01, generation 1"},
		{node(&modelv1.Node{Spec: managerSpec, Membership: modelv1.Membership_MEMBERSHIP_ACCEPTED, Role: modelv1.Role_ROLE_MANAGER, Current: cert(2)}),
			"to be manager, is manager, drain, certificate ab02, generation 2"},
		{opDelete(KindNode, num(40).Bytes()), "removed"},
		{opUser(num(41), "bob"), "made"},
		{opDelete(KindUser, num(41).Bytes()), "removed"},
		{opToken(num(42), "x", 2), "made, for a worker"},
		{opToken(num(42), "x", 2, node1), "used 1 of 2 times"},
		{volume(43, &modelv1.Volume{Origin: &modelv1.VolumeOrigin{Backup: "0123456789ab"}}), "made, pinned to node " + node1.String() + ", has data from backup 01234567"},
		{volume(43, &modelv1.Volume{Replacement: &modelv1.VolumeReplacement{Source: "old", Chosen: true}}), "chosen as copy " + node1.String() + "/old"},
		{opMember(77, node1), "made, learner"},
		{cluster(&modelv1.Cluster{Spec: &modelv1.ClusterSpec{Autolock: true, NoStandingTokens: true}, UnlockKey: []byte("hunter2"), UnlockNumber: 1}), "autolock on, standing tokens off, unlock key 1"},
		{cluster(&modelv1.Cluster{Spec: &modelv1.ClusterSpec{}, UnlockNumber: 2, WorkerToken: []byte("hunter2"), ManagerToken: []byte("hunter3"), Root: &modelv1.RootCA{Key: []byte("hunter4")}}),
			"autolock off, standing tokens on, another worker token, another manager token, another root key"},
		{cluster(&modelv1.Cluster{Spec: &modelv1.ClusterSpec{}, UnlockNumber: 2, ManagerToken: []byte("hunter3"), Root: &modelv1.RootCA{Key: []byte("hunter4")},
			Condemnation: &modelv1.Condemnation{Nodes: []*modelv1.Condemned{{Name: "m2"}}}}), "managers that may be compromised: m2, no worker token"},
		{cluster(&modelv1.Cluster{Spec: &modelv1.ClusterSpec{}, UnlockNumber: 2, ManagerToken: []byte("hunter3"), Root: &modelv1.RootCA{Key: []byte("hunter4")}}),
			"nothing that managers knew which may be compromised counts any more"},
		{cluster(&modelv1.Cluster{Spec: &modelv1.ClusterSpec{}, UnlockNumber: 2, ManagerToken: []byte("hunter3"), Root: &modelv1.RootCA{Key: []byte("hunter4")},
			Condemnation: &modelv1.Condemnation{Nodes: []*modelv1.Condemned{{Name: "m3"}}}}), "managers that may be compromised: m3"},
		{cluster(&modelv1.Cluster{Spec: &modelv1.ClusterSpec{}, UnlockNumber: 2, ManagerToken: []byte("hunter3"), Root: &modelv1.RootCA{Key: []byte("hunter4")},
			Condemned: &modelv1.CondemnationEnd{ExposedCas: []*modelv1.ExposedCA{{Url: "https://ca"}}}}), "managers that may be compromised can still use the external CA at https://ca"},
		{cluster(&modelv1.Cluster{Spec: unencrypted, UnlockNumber: 2, ManagerToken: []byte("hunter3"), Root: &modelv1.RootCA{Key: []byte("hunter4")}}), ""},
		{cluster(&modelv1.Cluster{Spec: &modelv1.ClusterSpec{}, UnlockNumber: 2, ManagerToken: []byte("hunter3"), Root: &modelv1.RootCA{Key: []byte("hunter4")}, FeatureLevel: 2}),
			"data path encryption on, default network host, feature level 2"},
		{cluster(&modelv1.Cluster{Spec: unencrypted, UnlockNumber: 2, ManagerToken: []byte("hunter3"), Root: &modelv1.RootCA{Key: []byte("hunter4")}}), "data path encryption off, default network isolated"},
	} {
		if err := s.ApplyProto(uint64(100+i), 1, []*logv1.Transaction{auditedTransaction("X", tt.op)})[0]; err != nil {
			t.Fatalf("%s: %v", tt.want, err)
		}
		all := trail(t, s)
		if r := all[len(all)-1]; len(r.Objects) != 1 || r.Objects[0].Became != tt.want {
			t.Errorf("objects of the record = %+v, want the change %q", r.Objects, tt.want)
		}
	}
}

func TestAuditRecordsNameTheSecretsOfAService(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opCluster(501))
	refs := func(names string) (out []*modelv1.FileReference) {
		for _, name := range strings.Fields(names) {
			out = append(out, &modelv1.FileReference{File: []byte(name), Name: name})
		}
		return out
	}
	for i, tt := range []struct{ secrets, configs, want string }{
		{"db db", "conf", "made, revision 1, with secret db, with config conf"},
		{"key db", "conf", "revision 2, with secret key"},
		{"db", "", "revision 3, without secret key, without config conf"},
		{"db", "", "revision 4"},
	} {
		number := uint64(i + 1)
		r := opRevision(num(50), number)
		r.GetPutRevision().Template = &modelv1.TaskTemplate{Secrets: refs(tt.secrets), Configs: refs(tt.configs)}
		if err := s.ApplyProto(100+number, 1, []*logv1.Transaction{auditedTransaction("X", r, opTarget(num(50), number))})[0]; err != nil {
			t.Fatalf("%s: %v", tt.want, err)
		}
		all := trail(t, s)
		if o := all[len(all)-1].Objects; len(o) != 1 || o[0].Became != tt.want {
			t.Errorf("objects of the record = %+v, want the change %q", o, tt.want)
		}
	}
}

func TestReservedActionsAreRenamedInTheAuditTrail(t *testing.T) {
	t.Parallel()
	s := small(t)
	var events []*logv1.AuditEvent
	for _, did := range []string{"", audit.Begin, audit.Truncate, audit.Checkpoint, audit.History, "\x00\xff\"}"} {
		events = append(events, auditEvent(did, "x", 1))
	}
	s.ApplyProto(10, 1, []*logv1.Transaction{{AuditEvents: append(events, &logv1.AuditEvent{})}})
	got := trail(t, s)
	if len(got) != 8 {
		t.Fatalf("got %d records, want 8", len(got))
	}
	for _, r := range got[1:] {
		if audit.Reserved(r.Did) {
			t.Errorf("the record of a caller has an action reserved for the trail: %+v", r)
		}
	}
}

func TestAnAuditRecordLimitsItsObjects(t *testing.T) {
	t.Parallel()
	s := New()
	var ops []*logv1.Operation
	for i := range uint64(20) {
		ops = append(ops, opNode(num(i+1)), opNode(num(i+1)))
	}
	s.ApplyProto(1, 1, []*logv1.Transaction{auditedTransaction("X", ops...)})
	if r := trail(t, s)[1]; len(r.Objects) != 16 || r.More != 4 {
		t.Errorf("the record names %d objects and counts %d more, want 16 and 4", len(r.Objects), r.More)
	}
}

func TestANewHistoryIsInTheTrail(t *testing.T) {
	t.Parallel()
	s := New()
	must(t, s, opCluster(501))
	must(t, s, opCluster(501))
	must(t, s, opCluster(502))
	if got := trail(t, s); len(got) != 2 || got[1].Did != audit.History || got[1].HistoryID != num(502).String() {
		t.Errorf("the trail is %+v", got)
	}
}

func TestAnEventHasTheObjectsThatTheCallUsed(t *testing.T) {
	t.Parallel()
	s := small(t)
	e := auditEvent("Exec", "", 1)
	e.Objects = []*logv1.AuditObject{{Kind: "task", Id: num(7).Bytes(), Name: "web.1", Became: "ran sh"}, {Kind: "node", Id: num(8).Bytes(), Name: "dev02"}}
	s.ApplyProto(10, 1, []*logv1.Transaction{{AuditEvents: []*logv1.AuditEvent{e}}})
	want := []audit.Object{{Kind: "task", ID: num(7).String(), Name: "web.1", Became: "ran sh"}, {Kind: "node", ID: num(8).String(), Name: "dev02"}}
	if got := trail(t, s); !reflect.DeepEqual(got[len(got)-1].Objects, want) || got[len(got)-1].Result != audit.Done {
		t.Errorf("the record is %+v, want the objects %+v", got[len(got)-1], want)
	}
	e.Requested = true
	s.ApplyProto(11, 2, []*logv1.Transaction{{AuditEvents: []*logv1.AuditEvent{e}}})
	if got := trail(t, s); got[len(got)-1].Result != audit.Requested {
		t.Errorf("the record of a use that can still fail is %+v, want the result %s", got[len(got)-1], audit.Requested)
	}
}

// TestEveryReplicaHasTheSameTrail compares replicas that got different parts of the log
// as a snapshot.
func TestEveryReplicaHasTheSameTrail(t *testing.T) {
	t.Parallel()
	one, two := small(t), small(t)
	for i := range uint64(60) {
		txs := []*logv1.Transaction{
			auditedTransaction("UpdateNode", opNode(num(i%7+1))), transaction(unit(opNode(num(90)))),
			{AuditEvents: []*logv1.AuditEvent{auditEvent("Enroll", "permission denied", i+1)}},
			{AuditSignature: &logv1.AuditSignature{Cluster: num(500).Bytes(), Seq: i, Hash: make([]byte, 32), Root: make([]byte, 32), Signature: []byte{1}}},
		}
		one.ApplyProto(10+i, int64(i)*1e9, txs)
		two.ApplyProto(10+i, int64(i)*1e9, txs)
		if i%20 == 10 {
			var saved bytes.Buffer
			if err := one.Snapshot().Encode(&saved); err != nil {
				t.Fatal(err)
			}
			two = New()
			if err := two.Restore(&saved); err != nil {
				t.Fatal(err)
			}
		}
		if a, b := one.Snapshot().Trail(), two.Snapshot().Trail(); a.Head() != b.Head() || a.Last() != b.Last() || a.First() != b.First() {
			t.Fatalf("after %d entries the first replica is at record %d %s, the second at record %d %s", i+1, a.Last(), a.Head(), b.Last(), b.Head())
		}
	}
	if got := trail(t, two); len(got) != 1+60*3 {
		t.Errorf("the trail has %d records, want 181", len(got))
	}
}

// TestTheAuditTrailOfAnOldSnapshotDoesNotChange checks that the trail of a snapshot does not change when
// records are added to a newer one, with which it shares memory.
func TestTheAuditTrailOfAnOldSnapshotDoesNotChange(t *testing.T) {
	t.Parallel()
	s := small(t)
	s.ApplyProto(10, 1, []*logv1.Transaction{auditedTransaction("UpdateNode", opNode(num(1)))})
	old := s.Snapshot()
	head, n := old.Trail().Head(), old.Trail().Len()
	for i := range uint64(100) {
		s.ApplyProto(11+i, 1, []*logv1.Transaction{auditedTransaction("UpdateNode", opNode(num(1)))})
	}
	if tr := old.Trail(); tr.Head() != head || tr.Len() != n || tr.Check() != nil {
		t.Errorf("the trail of the old snapshot changed: %d records, head %s, check %v", tr.Len(), tr.Head(), tr.Check())
	}
}

func TestTheTrailOfALaterVersionIsUnreadable(t *testing.T) {
	t.Parallel()
	later := []byte{0xf8, 0x07, 1} // field 127
	for name, spoil := range map[string]func(*logv1.Transaction){
		"initiator": func(tx *logv1.Transaction) { tx.GetInitiator().ProtoReflect().SetUnknown(later) },
		"signature": func(tx *logv1.Transaction) { tx.GetAuditSignature().ProtoReflect().SetUnknown(later) },
		"object": func(tx *logv1.Transaction) {
			o := &logv1.AuditObject{Kind: "task"}
			o.ProtoReflect().SetUnknown(later)
			tx.GetAuditEvents()[0].Objects = []*logv1.AuditObject{o}
		},
		"sight": func(tx *logv1.Transaction) { tx.GetAuditEvents()[0].GetInitiator().ProtoReflect().SetUnknown(later) },
	} {
		s := New()
		tx := auditedTransaction("X", opNode(num(1)))
		tx.AuditSignature, tx.AuditEvents = &logv1.AuditSignature{}, []*logv1.AuditEvent{auditEvent("Enroll", "x", 1)}
		spoil(tx)
		if err := s.ApplyProto(1, 1, []*logv1.Transaction{tx})[0]; err == nil || s.Snapshot().Index() != 0 {
			t.Errorf("%s with an unknown field: got error %v, want Unreadable and no change", name, err)
		}
	}
}

func TestAnUpdateIsAttributed(t *testing.T) {
	t.Parallel()
	s := small(t)
	db := NewDB(s, proposerFunc(func(_ context.Context, tx []byte) (uint64, error) {
		index := s.Snapshot().Index() + 1
		return index, s.Apply(index, 1, [][]byte{tx})[0]
	}))
	type key struct{}
	db.Attribute(func(ctx context.Context) *logv1.Initiator {
		who, ok := ctx.Value(key{}).(string)
		if !ok {
			return nil
		}
		return &logv1.Initiator{Who: who, Method: "X"}
	})
	for _, ctx := range []context.Context{t.Context(), context.WithValue(t.Context(), key{}, "user:bob")} {
		if _, err := db.Update(ctx, nil, func(tx *Tx) error {
			return tx.PutNode(&modelv1.Node{Id: num(77).Bytes(), Meta: tx.Node(num(77)).GetMeta()})
		}); err != nil {
			t.Fatal(err)
		}
		if _, err := db.Update(ctx, nil, func(*Tx) error { return nil }); err != nil { // no writes, so no record
			t.Fatal(err)
		}
	}
	if got := trail(t, s); len(got) != 2 || got[1].Who != "user:bob" {
		t.Errorf("the trail is %+v", got)
	}
}

type proposerFunc func(context.Context, []byte) (uint64, error)

func (f proposerFunc) Propose(ctx context.Context, tx []byte) (uint64, error) { return f(ctx, tx) }

// BenchmarkApplyWithAudit measures an entry that creates 64 services, without and with an
// initiator.
func BenchmarkApplyWithAudit(b *testing.B) {
	for name, deed := range map[string]*logv1.Initiator{"no-initiator": nil, "alice": auditedTransaction("CreateService").GetInitiator()} {
		b.Run(name, func(b *testing.B) {
			s := New()
			b.ReportAllocs()
			n := uint64(0)
			for b.Loop() {
				var txs []*logv1.Transaction
				for range 64 {
					n++
					tx := transaction(unit(opService(num(n%100_000+1), fmt.Sprint("s", n%100_000))))
					tx.Initiator = deed
					txs = append(txs, tx)
				}
				s.apply(s.Snapshot().Index()+1, int64(n), txs)
			}
		})
	}
}

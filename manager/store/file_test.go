package store

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/featurelevel"
	"github.com/skep-project/skep/internal/id"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

var secret1, config1 = num(950), num(951)

func opFile(x id.ID, kind modelv1.FileKind, name, data string) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutFile{PutFile: &modelv1.File{
		Id: x.Bytes(), Kind: kind, Spec: &modelv1.FileSpec{Name: name}, Data: []byte(data),
	}}}
}

func opSecret(x id.ID, name, data string) *logv1.Operation {
	return opFile(x, modelv1.FileKind_FILE_KIND_SECRET, name, data)
}

// removing returns op as the start of a removal.
func removing(op *logv1.Operation) *logv1.Operation {
	op = proto.CloneOf(op)
	op.GetPutFile().Removing = true
	return op
}

// opUses returns the operations with which revision number of a service uses a secret.
func opUses(service id.ID, number uint64, secret id.ID) []*logv1.Operation {
	r := opRevision(service, number)
	r.GetPutRevision().Template = &modelv1.TaskTemplate{Secrets: []*modelv1.FileReference{{File: secret.Bytes()}}}
	return []*logv1.Operation{r, opClaim(InUse(KindSecret), InUseKey(secret, service), service)}
}

// opTarget returns the operation that makes a revision the one that the service shall have.
func opTarget(service id.ID, number uint64) *logv1.Operation {
	op := opService(service, "app")
	op.GetPutService().Target = number
	return op
}

func TestOnlyTheLabelsOfASecretChange(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opSecret(secret1, "key", "hunter2"), opFile(config1, modelv1.FileKind_FILE_KIND_CONFIG, "key", "conf"))
	refused(t, s, "other data", opSecret(secret1, "key", "other"))
	refused(t, s, "another name", opSecret(secret1, "other", ""))
	refused(t, s, "another kind", opFile(secret1, modelv1.FileKind_FILE_KIND_CONFIG, "key", ""))
	refused(t, s, "no kind", opFile(num(960), 0, "key", "x"))
	refused(t, s, "no id", opSecret(id.ID{}, "key", "x"))
	labels := opSecret(secret1, "key", "")
	labels.GetPutFile().Spec.Labels, labels.GetPutFile().Number = map[string]string{"a": "b"}, 7
	must(t, s, labels)
	if f := s.Snapshot().File(secret1); string(f.GetData()) != "hunter2" || f.GetNumber() != 0 || f.GetSpec().GetLabels()["a"] != "b" || f.GetMeta().GetCreatedIndex() == f.GetMeta().GetVersion() {
		t.Errorf("after a change of the labels: %v, want the same data", f)
	}
	for kind, want := range map[modelv1.FileKind]id.ID{modelv1.FileKind_FILE_KIND_SECRET: secret1, modelv1.FileKind_FILE_KIND_CONFIG: config1} {
		for f := range s.Snapshot().Files(kind) {
			if id.Of(f.GetId()) != want {
				t.Errorf("%v lists %v", kind, f)
			}
		}
	}
}

func TestTheTotalsAndTheLaterVersionsFollowTheFiles(t *testing.T) {
	t.Parallel()
	s, second := small(t), opSecret(num(952), "key", "123")
	second.GetPutFile().First = secret1.Bytes()
	want := func(when string, count, size, later int) {
		t.Helper()
		gotCount, gotSize := s.Snapshot().FileTotals()
		if gotLater := len(slices.Collect(s.Snapshot().LaterVersions(secret1))); gotCount != count || gotSize != size || gotLater != later {
			t.Errorf("%s: got %d files, %d bytes and %d later versions; want %d, %d and %d", when, gotCount, gotSize, gotLater, count, size, later)
		}
	}
	must(t, s, opSecret(secret1, "key", "1"), second, opFile(config1, modelv1.FileKind_FILE_KIND_CONFIG, "key", "12"))
	must(t, s, opSecret(num(952), "key", ""))
	want("after an update", 3, 6, 1)
	refused(t, s, "other data", opSecret(num(953), "new", "1234"), opDelete(KindSecret, num(952).Bytes()), opSecret(secret1, "key", "other"))
	want("after a refused unit", 3, 6, 1)
	var encoded bytes.Buffer
	if err := s.Snapshot().Encode(&encoded); err != nil {
		t.Fatal(err)
	}
	if err := s.Restore(&encoded); err != nil {
		t.Fatal(err)
	}
	want("after a restore", 3, 6, 1)
	must(t, s, opDelete(KindSecret, num(952).Bytes()))
	want("after a deletion", 2, 3, 0)
}

func TestASecretInUseIsNotRemoved(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opSecret(secret1, "key", "hunter2"), opClaim(ClaimSecretName, "key", secret1))
	must(t, s, opUses(db, 1, secret1)...)
	must(t, s, opTarget(db, 1))
	refused(t, s, "the start of the removal", removing(opSecret(secret1, "key", "")))
	refused(t, s, "the removal", opDelete(KindSecret, secret1.Bytes()))
	must(t, s, opRelease(InUse(KindSecret), InUseKey(secret1, db), db))
	must(t, s, opDelete(KindSecret, secret1.Bytes()), opDelete(KindSecret, secret1.Bytes()))
	if _, held := s.Snapshot().Holder(ClaimSecretName, "key"); held || s.Snapshot().File(secret1) != nil {
		t.Error("a removed secret still exists or has its name")
	}
}

// TestARemovedSecretDisappearsWithItsLastUser checks both possible last users: a service that is
// being removed, and the previous revision of a service.
func TestARemovedSecretDisappearsWithItsLastUser(t *testing.T) {
	t.Parallel()
	for _, byUpdate := range []bool{false, true} {
		s := small(t)
		must(t, s, opSecret(secret1, "key", "hunter2"))
		must(t, s, opUses(db, 1, secret1)...)
		must(t, s, opRevision(db, 2), opTarget(db, 2))
		must(t, s, opClaim(InUse(KindSecret), InUseKey(secret1, web), web))
		must(t, s, removing(opSecret(secret1, "key", "")), opRelease(InUse(KindSecret), InUseKey(secret1, web), web))
		if f := s.Snapshot().File(secret1); string(f.GetData()) != "hunter2" {
			t.Fatalf("update %t: %v while a service can need it, want its data", byUpdate, f)
		}
		last := opDelete(KindService, db.Bytes())
		if byUpdate {
			last = opRelease(InUse(KindSecret), InUseKey(secret1, db), db)
		}
		must(t, s, last)
		if f := s.Snapshot().File(secret1); f != nil {
			t.Errorf("update %t: %v after its last user, want it deleted", byUpdate, f)
		}
	}
}

func TestTheAuditTrailNamesSecretsWithoutTheirData(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opCluster(501))
	labels := opSecret(secret1, "key", "")
	labels.GetPutFile().Spec.Labels = map[string]string{"a": "b"}
	for i, tx := range []*logv1.Transaction{
		auditedTransaction("CreateSecret", opSecret(secret1, "key", "hunter2")), auditedTransaction("UpdateSecret", labels), auditedTransaction("RemoveSecret", opDelete(KindSecret, secret1.Bytes())),
	} {
		s.ApplyProto(20+uint64(i), 20e9, []*logv1.Transaction{tx})
	}
	var got string
	for _, r := range trail(t, s)[1:] {
		got += fmt.Sprintf("%s %s %s %s; ", r.Did, r.Objects[0].Kind, r.Objects[0].Name, r.Objects[0].Became)
	}
	if want := "CreateSecret secret key made; UpdateSecret secret key other labels; RemoveSecret secret key removed; "; got != want {
		t.Errorf("trail %q, want %q", got, want)
	}
	if bytes.Contains(encoded(t, s.Snapshot()), []byte("hunter2")) {
		t.Error("the state contains the data of a removed secret")
	}
}

func TestTheAuditTrailShowsTheRotationOfASecret(t *testing.T) {
	t.Parallel()
	s := small(t)
	must(t, s, opCluster(501), opSecret(secret1, "key", "hunter2"))
	secret2 := num(952)
	state := func(x modelv1.FileRotationState) *logv1.Operation {
		op := opSecret(secret1, "key", "")
		op.GetPutFile().Rotation = &modelv1.FileRotation{State: x}
		return op
	}
	next, named := opSecret(secret2, "key", "hunter3"), opSecret(secret2, "key", "")
	next.GetPutFile().Number, next.GetPutFile().Replaces = 2, secret1.Bytes()
	for i, ops := range [][]*logv1.Operation{
		{state(modelv1.FileRotationState_FILE_ROTATION_STATE_UPDATING), next}, {state(modelv1.FileRotationState_FILE_ROTATION_STATE_ROLLING_BACK)},
		{named, opDelete(KindSecret, secret1.Bytes())},
	} {
		s.ApplyProto(20+uint64(i), 20e9, []*logv1.Transaction{auditedTransaction("RotateSecret", ops...)})
	}
	var got string
	for _, r := range trail(t, s)[1:] {
		for _, o := range r.Objects {
			got += o.Became + "; "
		}
	}
	if want := "rotation updating; made, version 2; rotation rolling back; version 2 has the name; removed; "; got != want {
		t.Errorf("trail %q, want %q", got, want)
	}
}

func TestTheAuditTrailTellsTheRemovalOfAVersionFromThatOfTheSecret(t *testing.T) {
	t.Parallel()
	for level, want := range map[uint32]string{featurelevel.Floor: "removed; removed; ", featurelevel.Seventh: "version 1 removed; removed; "} {
		s, secret2 := smallAt(t, level), num(952)
		must(t, s, opSecret(secret1, "key", "hunter2"), opSecret(secret2, "key", "hunter3"), opClaim(ClaimSecretName, "key", secret2))
		var got string
		for i, x := range []id.ID{secret1, secret2} {
			s.ApplyProto(20+uint64(i), 20e9, []*logv1.Transaction{auditedTransaction("RemoveSecret", opDelete(KindSecret, x.Bytes()))})
			records := trail(t, s)
			got += records[len(records)-1].Objects[0].Became + "; "
		}
		if got != want {
			t.Errorf("level %d: trail %q, want %q", level, got, want)
		}
	}
}

func TestOnlyADeploymentTakesTheNameFromASecretInUse(t *testing.T) {
	t.Parallel()
	for _, deployed := range []bool{false, true} {
		s, next := small(t), opSecret(num(952), "key", "hunter3")
		next.GetPutFile().Deployed = deployed
		must(t, s, opSecret(secret1, "key", "hunter2"), next, opClaim(ClaimSecretName, "key", num(952)))
		must(t, s, opUses(db, 1, secret1)...)
		must(t, s, opTarget(db, 1))
		retired := removing(opSecret(secret1, "key", ""))
		if !deployed {
			refused(t, s, "the end of a rotation that has missed a service", retired)
			continue
		}
		failed := proto.CloneOf(retired)
		failed.GetPutFile().Replaces = num(952).Bytes()
		refused(t, s, "the end of a failed rotation that has missed a service", failed)
		must(t, s, retired)
	}
}

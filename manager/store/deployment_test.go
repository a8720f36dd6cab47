package store

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"slices"
	"testing"

	"github.com/containerd/errdefs"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/skep-project/skep/internal/volumespec"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// deployment returns a running deployment with credentials. Its steps are a network, and a service whose volume has a password.
const deploymentSucceeded = modelv1.DeploymentState_DEPLOYMENT_STATE_SUCCEEDED

func deployment(x uint64, stack string, number uint64) *modelv1.Deployment {
	return &modelv1.Deployment{
		Id: num(x).Bytes(), Stack: stack, Number: number, State: deploymentRunning, Message: "fix\x1b[2J",
		RegistryAuths: []*modelv1.RegistryAuth{{}},
		Steps: []*modelv1.DeploymentStep{
			{Name: stack + "_back", Wanted: &modelv1.DeploymentStep_Network{Network: &modelv1.StackNetwork{}}},
			serviceStep("username=web,password=hunter2"),
		},
	}
}

func serviceStep(options string) *modelv1.DeploymentStep {
	mounts := []*modelv1.Mount{{}, {VolumeOptions: map[string]string{"o": options}}, {VolumeOptions: map[string]string{"o": options}}}
	return &modelv1.DeploymentStep{Wanted: &modelv1.DeploymentStep_Service{Service: &modelv1.StackService{
		Template: &modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Mounts: mounts}},
	}}}
}

func opDeployment(d *modelv1.Deployment) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_PutDeployment{PutDeployment: d}}
}

// progress gives a state to the deployment x, and makes the steps with the indexes done.
func progress(x uint64, state modelv1.DeploymentState, steps ...uint32) *modelv1.DeploymentProgress {
	p := &modelv1.DeploymentProgress{Deployment: num(x).Bytes(), State: state}
	for _, i := range steps {
		p.Steps = append(p.Steps, &modelv1.StepProgress{Step: i, Status: &modelv1.StepStatus{State: modelv1.StepState_STEP_STATE_DONE}})
	}
	return p
}

func opProgress(x uint64, state modelv1.DeploymentState, steps ...uint32) *logv1.Operation {
	return &logv1.Operation{Op: &logv1.Operation_DeploymentProgress{DeploymentProgress: progress(x, state, steps...)}}
}

func wantDeployments(t *testing.T, what string, all iter.Seq[*modelv1.Deployment], want ...string) {
	t.Helper()
	var got []string
	for d := range all {
		got = append(got, fmt.Sprint(d.GetStack(), " ", d.GetNumber()))
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

func TestDeploymentsAreListedByStackAndNumber(t *testing.T) {
	t.Parallel()
	s := New()
	must(t, s, opDeployment(deployment(9, "shop", 1)), opProgress(9, deploymentSucceeded),
		opDeployment(deployment(8, "shop", 2)), opProgress(8, deploymentAwaitsPromotion),
		opDeployment(deployment(7, "shop", 10)), opDeployment(deployment(6, "shop2", 1)), opDeployment(deployment(10, "bank", 4)))
	back := New()
	if err := back.Restore(bytes.NewReader(encoded(t, s.Snapshot()))); err != nil {
		t.Fatal(err)
	}
	for _, snap := range []*Snapshot{s.Snapshot(), back.Snapshot()} {
		wantDeployments(t, "all", snap.Deployments(), "bank 4", "shop 1", "shop 2", "shop 10", "shop2 1")
		wantDeployments(t, "of shop", snap.DeploymentsOf("shop"), "shop 1", "shop 2", "shop 10")
		wantDeployments(t, "open", snap.OpenDeployments(), "bank 4", "shop 2", "shop 10", "shop2 1")
		if got := snap.Counts().Deployments; got != 5 {
			t.Errorf("counted %d deployments, want 5", got)
		}
	}
}

func TestANewDeploymentIsTheNewestAndTheOnlyRunningOneOfItsStack(t *testing.T) {
	t.Parallel()
	s := New()
	must(t, s, opDeployment(deployment(1, "shop", 5)))
	refused(t, s, "a second running deployment", opDeployment(deployment(2, "shop", 6)))
	must(t, s, opProgress(1, deploymentCancelled))
	refused(t, s, "an id that exists", opDeployment(deployment(1, "bank", 6)))
	refused(t, s, "the same number", opDeployment(deployment(2, "shop", 5)))
	refused(t, s, "a lower number", opDeployment(deployment(2, "shop", 4)))
	refused(t, s, "number 0", opDeployment(deployment(2, "bank", 0)))
	refused(t, s, "no stack", opDeployment(deployment(2, "", 1)))
	refused(t, s, "no id", opDeployment(deployment(0, "bank", 1)))
	must(t, s, opDeployment(deployment(2, "shop", 6)))
}

func TestADeploymentThatHasEndedChangesOnlyByAPromotion(t *testing.T) {
	t.Parallel()
	s := New()
	refused(t, s, "progress without a deployment", opProgress(1, 0, 0))
	must(t, s, opDeployment(deployment(1, "shop", 1)))
	refused(t, s, "progress of a missing step", opProgress(1, 0, 0, 2))
	must(t, s, opProgress(1, deploymentAwaitsPromotion, 1))
	ended := s.Snapshot().LogTime().UnixNano()
	refused(t, s, "progress after the end", opProgress(1, 0, 0))
	refused(t, s, "a promotion with steps", opProgress(1, deploymentSucceeded, 0))
	refused(t, s, "a second start", opProgress(1, deploymentRunning))
	must(t, s, opProgress(1, deploymentSucceeded))
	refused(t, s, "a cancellation after the promotion", opProgress(1, deploymentCancelled))
	if d := s.Snapshot().Deployment(num(1)); d.GetState() != deploymentSucceeded || d.GetEndedAt() != ended {
		t.Errorf("the deployment is %v since %d, want succeeded since %d", d.GetState(), d.GetEndedAt(), ended)
	}
}

func TestAdvancedSharesWhatItDoesNotChange(t *testing.T) {
	t.Parallel()
	d := deployment(1, "shop", 1)
	d.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 999, protowire.VarintType), 1))
	was, want, p := proto.CloneOf(d), proto.CloneOf(d), progress(1, 0, 1)
	want.Steps[1].Status = p.GetSteps()[0].GetStatus()
	next, err := Advanced(d, p, 7)
	if err != nil || !proto.Equal(next, want) {
		t.Fatalf("got %v, %v, want %v", next, err, want)
	}
	if next.GetSteps()[0] != d.GetSteps()[0] || next.GetSteps()[1].GetService() != d.GetSteps()[1].GetService() {
		t.Error("the result has copies of unchanged values")
	}
	if _, err := Advanced(d, progress(1, deploymentCancelled, 0, 1), 7); err != nil || !proto.Equal(d, was) {
		t.Errorf("after the end (%v), the argument is %v, want %v", err, d, was)
	}
}

func TestTheEndOfADeploymentDeletesItsCredentials(t *testing.T) {
	t.Parallel()
	ended := deployment(1, "shop", 1)
	ended.State = deploymentSucceeded
	for name, ops := range map[string][]*logv1.Operation{
		"progress":    {opDeployment(deployment(1, "shop", 1)), opProgress(1, deploymentAwaitsPromotion)},
		"added ended": {opDeployment(ended)},
	} {
		s := New()
		must(t, s, ops...)
		d := s.Snapshot().Deployment(num(1))
		if d.GetEndedAt() != 1e9 || len(d.GetRegistryAuths()) > 0 || bytes.Contains(encoded(t, s.Snapshot()), []byte("hunter2")) {
			t.Errorf("%s: got %v, want an end at 1e9 and no credentials", name, d)
		}
	}
}

// The results in this table must never change, because apply stores them.
func TestTheEndOfADeploymentHidesPasswordsAsTheAPIDoes(t *testing.T) {
	t.Parallel()
	for options, want := range map[string]string{
		"addr=10.0.0.1,rw":           "addr=10.0.0.1,rw",
		"username=web,password=x,rw": "username=web,password=(hidden),rw",
		"PASS=a,,b, secret=c":        "PASS=(hidden), secret=(hidden)",
		"password2=(hidden)":         "password2=(hidden)",
	} {
		d := &modelv1.Deployment{State: deploymentRunning, Steps: []*modelv1.DeploymentStep{serviceStep(options)}}
		next, err := Advanced(d, progress(1, deploymentSucceeded), 1)
		if err != nil || !proto.Equal(next.GetSteps()[0], serviceStep(want)) {
			t.Errorf("%q became %v, %v, want %q", options, next.GetSteps(), err, want)
		}
	}
	if options := `a=1,pass=x,Secret2=y,,z,o="password=w"`; volumespec.HidePasswords(options) != endedPassword().ReplaceAllString(options, endedPasswordText) {
		t.Errorf("the API hides %q differently, so a rollback may not recognise the hidden passwords of a record", options)
	}
}

func TestProgressDoesNotExpectTheVersionOfTheDeployment(t *testing.T) {
	t.Parallel()
	s := New()
	must(t, s, opDeployment(deployment(1, "shop", 1)))
	all, one, other := s.Watch(Key{Kind: KindDeployment}), s.Watch(Key{Kind: KindDeployment, ID: num(1)}), s.Watch(Key{Kind: KindDeployment, ID: num(2)})
	tx := newTx(s.Snapshot())
	if err := tx.AdvanceDeployment(progress(1, 0, 0)); err != nil {
		t.Fatal(err)
	}
	must(t, s, opProgress(1, 0, 1))
	if err := s.ApplyProto(3, 0, []*logv1.Transaction{transaction(tx.finish())})[0]; err != nil {
		t.Fatal(err)
	}
	for i, step := range s.Snapshot().Deployment(num(1)).GetSteps() {
		if step.GetStatus() == nil {
			t.Errorf("step %d has lost its status", i)
		}
	}
	for w, want := range map[*Watch]int{all: 2, one: 2, other: 0} {
		if changes, _ := w.Take(); len(changes) != want {
			t.Errorf("the watch of %v got %d changes, want %d", w.keys, len(changes), want)
		}
		w.Close()
	}
}

func TestProgressOfALaterVersionIsUnreadable(t *testing.T) {
	t.Parallel()
	whole, inStep := opProgress(1, 0, 0), opProgress(1, 0, 0)
	later := protowire.AppendVarint(protowire.AppendTag(nil, 999, protowire.VarintType), 1)
	whole.GetDeploymentProgress().ProtoReflect().SetUnknown(later)
	inStep.GetDeploymentProgress().GetSteps()[0].ProtoReflect().SetUnknown(later)
	for _, op := range []*logv1.Operation{whole, inStep} {
		if err := step(New(), op); !errors.As(err, new(*Unreadable)) {
			t.Errorf("got %v, want an *Unreadable", err)
		}
	}
}

func TestARemovedConfigStaysUntilItsLastDeploymentIsDeleted(t *testing.T) {
	t.Parallel()
	s := New()
	must(t, s, opFile(config1, modelv1.FileKind_FILE_KIND_CONFIG, "shop_conf", "x"))
	for x := uint64(1); x <= 2; x++ {
		must(t, s, opDeployment(deployment(x, "shop", x)), opClaim(InUse(KindConfig), InUseKey(config1, num(x)), num(x)), opProgress(x, deploymentSucceeded))
	}
	must(t, s, removing(opFile(config1, modelv1.FileKind_FILE_KIND_CONFIG, "shop_conf", "")))
	must(t, s, opDelete(KindDeployment, num(1).Bytes()))
	if s.Snapshot().File(config1) == nil {
		t.Fatal("the config was deleted, although a deployment keeps it")
	}
	must(t, s, opDelete(KindDeployment, num(2).Bytes()), opDelete(KindDeployment, num(2).Bytes()))
	if snap := s.Snapshot(); snap.File(config1) != nil || snap.Counts() != (Counts{}) {
		t.Errorf("got config %v and %+v, want nothing", snap.File(config1), snap.Counts())
	}
}

func TestATeamReadsAndWritesOnlyTheDeploymentsOfItsStacks(t *testing.T) {
	t.Parallel()
	s := New()
	team := &modelv1.Team{Id: num(801).Bytes(), Spec: &modelv1.TeamSpec{Name: "shop", Stacks: []string{"shop"}}}
	must(t, s, &logv1.Operation{Op: &logv1.Operation_PutTeam{PutTeam: team}}, opClaim(ClaimTeamStack, "shop", num(801)),
		opDeployment(deployment(1, "shop", 1)), opDeployment(deployment(2, "bank", 1)),
		opClaim(InUse(KindConfig), InUseKey(config1, num(1)), num(1)), opClaim(InUse(KindConfig), InUseKey(config1, num(2)), num(2)))
	snap := s.Snapshot().ForTeams([]string{"shop"})
	wantDeployments(t, "all", snap.Deployments(), "shop 1")
	wantDeployments(t, "open", snap.OpenDeployments(), "shop 1")
	wantDeployments(t, "of bank", snap.DeploymentsOf("bank"))
	if claims := slices.Collect(snap.ClaimsOn(InUse(KindConfig), "")); len(claims) != 1 || snap.Deployment(num(2)) != nil {
		t.Errorf("the team sees the claims %v and the deployment %v, want only its own", claims, snap.Deployment(num(2)))
	}
	_, err := snap.Try(func(tx *Tx) error {
		return errors.Join(tx.AdvanceDeployment(progress(1, deploymentCancelled)), tx.Claim(InUse(KindConfig), InUseKey(config1, num(3)), num(3)),
			tx.PutDeployment(deployment(3, "shop", 2)), tx.AdvanceDeployment(progress(3, 0, 0)), tx.Delete(KindDeployment, num(1).Bytes()))
	})
	if err != nil {
		t.Errorf("the team cannot change its own deployments: %v", err)
	}
	for name, fn := range map[string]func(*Tx) error{
		"put":     func(tx *Tx) error { return tx.PutDeployment(deployment(3, "shopping", 1)) },
		"advance": func(tx *Tx) error { return tx.AdvanceDeployment(progress(2, deploymentCancelled)) },
		"delete":  func(tx *Tx) error { return tx.Delete(KindDeployment, num(2).Bytes()) },
		"release": func(tx *Tx) error { return tx.Release(InUse(KindConfig), InUseKey(config1, num(2)), num(2)) },
	} {
		if _, err := snap.Try(fn); !errdefs.IsPermissionDenied(err) {
			t.Errorf("%s for another stack: got %v, want permission denied", name, err)
		}
	}
}

func TestTheAuditTrailNamesOnlyTheStartAndTheEndOfADeployment(t *testing.T) {
	t.Parallel()
	s := New()
	rollback := deployment(2, "shop", 5)
	rollback.RollbackTo = 3
	for i, entry := range [][]*logv1.Transaction{
		{ // the second transaction of an entry must not repeat the first one
			auditedTransaction("Deploy", opDeployment(deployment(1, "shop", 4))),
			auditedTransaction("CreateService", opService(num(50), "shop_web"), opProgress(1, deploymentRunning, 0)),
		},
		{auditedTransaction("Cancel", opProgress(1, 0, 1), opProgress(1, deploymentCancelled))},
		{auditedTransaction("Deploy", opDeployment(rollback), opDelete(KindDeployment, num(1).Bytes()))},
	} {
		if err := errors.Join(s.ApplyProto(uint64(i+1), 1, entry)...); err != nil {
			t.Fatal(err)
		}
	}
	var got []string
	for _, r := range trail(t, s) {
		for _, o := range r.Objects {
			got = append(got, fmt.Sprintf("%s: %s %s: %s", r.Did, o.Kind, o.Name, o.Became))
		}
	}
	want := []string{
		"Deploy: deployment shop: number 4 started", "CreateService: service shop_web: made",
		"Cancel: deployment shop: number 4 cancelled", "Deploy: deployment shop: number 5 started, returns to 3",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestANewHistoryCancelsTheRunningDeployments(t *testing.T) {
	t.Parallel()
	s := New()
	must(t, s, opCluster(501), opDeployment(deployment(1, "shop", 1)), opDeployment(deployment(2, "bank", 1)), opProgress(2, deploymentAwaitsPromotion))
	must(t, s, opCluster(501), &logv1.Operation{Op: &logv1.Operation_RaiseFeatureLevel{RaiseFeatureLevel: &logv1.RaiseFeatureLevel{Level: 7}}})
	wantDeployments(t, "open in the same history", s.Snapshot().OpenDeployments(), "bank 1", "shop 1")
	must(t, s, opCluster(502))
	wantDeployments(t, "open in a new history", s.Snapshot().OpenDeployments(), "bank 1")
	if d := s.Snapshot().Deployment(num(1)); d.GetState() != deploymentCancelled || d.GetReason() == "" || len(d.GetRegistryAuths()) > 0 {
		t.Errorf("got %v, want it cancelled with a reason and without credentials", d)
	}
}

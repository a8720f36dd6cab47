package swarmtest

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// Creation returns a request as a change for a dry run.
func Creation(req *controlv1.CreateServiceRequest) *controlv1.TrialChange {
	return &controlv1.TrialChange{Request: &controlv1.TrialChange_CreateService{CreateService: req}}
}

// Edit returns the request of Update as a change for a dry run, without a version.
func (w *World) Edit(ref string, change func(*controlv1.UpdateServiceRequest)) *controlv1.TrialChange {
	v := proto.CloneOf(w.View(ref))
	req := &controlv1.UpdateServiceRequest{Ref: ref, Spec: v.GetService().GetSpec(), Template: v.GetTemplate()}
	change(req)
	return &controlv1.TrialChange{Request: &controlv1.TrialChange_UpdateService{UpdateService: req}}
}

// WantDryRun checks that a dry run does not change the state, and that its refusals begin with the wanted texts: "INDEX SETTING: ERROR; HINT".
func (w *World) WantDryRun(changes []*controlv1.TrialChange, want ...string) {
	w.Helper()
	before := w.Snapshot().Index()
	resp, err := w.API.TryChanges(w.Ctx(), &controlv1.TryChangesRequest{Changes: changes})
	var got []string
	for _, r := range resp.GetRefusals() {
		got = append(got, fmt.Sprintf("%d %s: %s; %s", r.GetChange(), r.GetSetting(), r.GetError(), r.GetHint()))
	}
	if err != nil || !slices.EqualFunc(got, want, strings.HasPrefix) {
		w.Errorf("the dry run has the refusals %q, %v; want %q", got, err, want)
	}
	if after := w.Snapshot().Index(); after != before {
		w.Errorf("the dry run has written %d entries", after-before)
	}
}

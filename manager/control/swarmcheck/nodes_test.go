package swarmcheck

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/nodefault"
	"github.com/skep-project/skep/internal/nodefault/nodefaulttest"
	"github.com/skep-project/skep/manager/control/swarmtest"
	logv1 "github.com/skep-project/skep/proto/skep/log/v1"
)

func TestExactlyOneCheckNamesEachCriticalFaultOfANode(t *testing.T) {
	t.Parallel()
	for _, row := range nodefault.Rows() {
		w := swarmtest.New(t)
		w.Init(1, nil, false)
		n, f := nodefaulttest.Example(t, row, w.Snapshot().Now())
		w.Do(&logv1.Operation{Op: &logv1.Operation_PutNode{PutNode: n.GetNode()}})
		var got, want []string
		for _, c := range Run(w.Snapshot(), nil, nil, nil) {
			for _, x := range c.GetWeaknesses() {
				if x.GetObject() == nodefaulttest.Name && strings.HasPrefix(x.GetDetail(), f.Text) {
					got = append(got, c.GetName())
				}
			}
		}
		switch {
		case row.Code == nodefault.Cloned:
			want = []string{"clones"}
		case row.Code == nodefault.UnlockKeyNotSaved:
			want = []string{"unsaved-unlock-key"}
		case row.Severity == nodefault.Critical:
			want = []string{"node-faults"}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: the checks %v name it, want %v", row.Code, got, want)
		}
	}
}

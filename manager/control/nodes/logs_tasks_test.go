package nodes

import (
	"slices"
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/taskstate"
	"github.com/skep-project/skep/manager/control/lookup"
)

func TestLogsAndStatisticsNameALimitedNumberOfTasks(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.Task(21, w.PutService(web()), 1, 1, taskstate.Running)
	for _, n := range []int{lookup.MaxValues, lookup.MaxValues + 1} {
		refs := slices.Repeat([]string{"web"}, n)
		_, stats := statsTasks(w.snapshot(), refs)
		_, logs := selectTasks(w.snapshot(), refs)
		for name, err := range map[string]error{"statistics": stats, "logs": logs} {
			if refused := n > lookup.MaxValues; refused && !errdefs.IsInvalidArgument(err) || !refused && err != nil {
				t.Errorf("%s with %d values: %v, want InvalidArgument only above %d", name, n, err, lookup.MaxValues)
			}
		}
	}
}

func TestLogsOfAnAmbiguousPrefixAreRefusedWithItsMatches(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	service := w.PutService(web())
	w.Task(21, service, 1, 1, taskstate.Running)
	w.Task(22, service, 1, 1, taskstate.Running)
	_, err := selectTasks(w.snapshot(), []string{strings.Repeat("0", 20)})
	w.WantRefusal(err, errdefs.IsInvalidArgument, "is ambiguous", num(21).String()+" (web.1, running), "+num(22).String()+" (web.1, running)")
}

// FuzzSelectTasks checks that a reference is refused as the fault of the caller, or selects only objects that exist.
func FuzzSelectTasks(f *testing.F) {
	for _, ref := range []string{"web", "web.1", "web.0", "web.99999999999", "web.1." + num(21).String() + "@dev01", "000", ".", "@", ""} {
		f.Add(ref)
	}
	f.Fuzz(func(t *testing.T, ref string) {
		w := newWorld(t, 1)
		w.Task(21, w.PutService(web()), 1, 1, taskstate.Running)
		snap := w.snapshot()
		got, err := selectTasks(snap, []string{ref})
		switch {
		case errdefs.IsNotFound(err), errdefs.IsInvalidArgument(err):
		case err != nil:
			t.Errorf("%q: %v, want NotFound or InvalidArgument", ref, err)
		case !got.exist(snap) && !got.has(snap.Task(num(21))):
			t.Errorf("%q selects %v, want the service or its task", ref, got)
		}
	})
}

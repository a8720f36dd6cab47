package control

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/internal/taskstate"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

func TestAListIsPagedOnlyOnRequest(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	x := w.Create(web())
	for n := range byte(7) {
		w.Task(100+n, x, uint64(7-n), 1, taskstate.Running)
	}
	list := func(page *controlv1.Page) *controlv1.ListTasksResponse {
		resp, err := w.ListTasks(w.Ctx(), &controlv1.ListTasksRequest{Filter: &controlv1.Filter{Services: []string{"web"}}, Page: page})
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	if whole := list(nil); len(whole.GetTasks()) != 7 || whole.GetNextPage() != nil {
		t.Fatalf("without a page %d tasks and next page %x, want all 7", len(whole.GetTasks()), whole.GetNextPage())
	}
	var sizes []int
	var ids []string
	for page := (&controlv1.Page{Size: 3}); ; {
		resp := list(page)
		sizes = append(sizes, len(resp.GetTasks()))
		for _, v := range resp.GetTasks() {
			ids = append(ids, string(v.GetTask().GetId()))
		}
		if resp.GetNextPage() == nil {
			break
		}
		page = &controlv1.Page{Size: 3, After: resp.GetNextPage()}
		// The list continues even if the last item of a page is deleted.
		if len(sizes) == 1 {
			w.Do(opDeleteTask(resp.GetNextPage()))
		}
	}
	if fmt.Sprint(sizes) != "[3 3 1]" || !slices.IsSorted(ids) || len(slices.Compact(ids)) != 7 {
		t.Errorf("pages of %v with %d tasks, want [3 3 1] and each task once", sizes, len(ids))
	}
}

func TestAPageFitsIntoAMessage(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for n := range 12 {
		req := web()
		req.Spec.Name = fmt.Sprintf("web%d", n)
		req.Template.Container.Env = []string{"X=" + strings.Repeat("x", 480<<10)}
		w.Create(req)
	}
	seen := map[string]bool{}
	pages := 0
	for page := (&controlv1.Page{}); page != nil; pages++ {
		resp, err := w.ListServices(w.Ctx(), &controlv1.ListServicesRequest{Page: page})
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range resp.GetServices() {
			seen[v.GetService().GetSpec().GetName()] = true
		}
		if page = nil; resp.GetNextPage() != nil {
			page = &controlv1.Page{After: resp.GetNextPage()}
		}
	}
	if pages != 2 || len(seen) != 12 {
		t.Errorf("%d services on %d pages, want 12 on 2", len(seen), pages)
	}
}

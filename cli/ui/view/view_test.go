package view

import (
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/ui/state"
	"github.com/skep-project/skep/cli/ui/uitest"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestReachOrdersServicesByStepsFromAnOpenPort(t *testing.T) {
	swarm := uitest.New(1, 0)
	swarm.AddNetwork("data").Internal, swarm.AddNetwork("alone").Isolated = true, true
	swarm.AddService("db", "1", 1, "data")
	swarm.AddService("api", "1", 1, "back", "data")
	swarm.AddService("web", "1", 1, "back", "alone").Service.Spec.Ports = []*modelv1.PublishedPort{{Published: 80}}
	swarm.AddService("job", "1", 1, "alone")
	swarm.AddService("agent", "1", 1)
	s, err := state.Read(t.Context(), swarm.List)
	if err != nil {
		t.Fatal(err)
	}
	r := newReach(s, s.Services)
	var got []string
	for _, g := range r.Groups {
		got = append(got, g.Title)
		for _, row := range g.Rows {
			got = append(got, row.Text+":"+strings.Join(row.Networks, ","))
		}
	}
	want := []string{"Open on the nodes", "web:back", "agent:", "One step behind", "api:back,data", "Two steps behind", "db:data", "No open port leads here", "job:"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if want := []column{{"back", ""}, {"data", internal}, {"alone", isolated}}; !slices.Equal(r.Networks, want) {
		t.Errorf("got the networks %q, want %q", r.Networks, want)
	}
}

func TestOneFailureAmongManySlotsIsVisible(t *testing.T) {
	c := append(slices.Repeat(cells{state.Running}, 9999), state.Failing)
	if got, want := string(c.SVG()), `aria-label="1 failing, 9,999 running"><rect class="f" x="0.0" width="3.0" height="13"/><rect class="r" x="4.0" width="145.0"`; !strings.Contains(got, want) {
		t.Errorf("got %s, want %s in it", got, want)
	}
}

func TestQuoteMakesOneWord(t *testing.T) {
	for text, want := range map[string]string{"tcp://m1:2377": "tcp://m1:2377", "": "''", "a b": "'a b'", "a$(b)c": "'a$(b)c'", "it's": `'it'\''s'`} {
		if got := Quote(text); got != want {
			t.Errorf("Quote(%q) = %s, want %s", text, got, want)
		}
	}
}

func FuzzPages(f *testing.F) {
	for _, from := range []string{"", "100", "-1", "250", "99999999999999999999"} {
		f.Add(from)
	}
	list := make([]int, 250)
	f.Fuzz(func(t *testing.T, from string) {
		if part, next := paged(Request{Query: url.Values{"from": {from}}}, list); len(part) > pageRows || next != nil && len(part) != pageRows {
			t.Errorf("from %q: got %d rows and the link %v", from, len(part), next)
		}
	})
}
